package main

// This file has the table of loads. The arguments of `repeat`, `once` and `sessions` are the hosts,
// the connections to each member, and the requests in flight on each connection.

import (
	"bytes"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

var (
	withUsers = []string{limits, users}
	// The limits restrain only writes, so one mode with users is enough for a load that reads.
	forReads = []string{limits, hosts}

	smallKeys = keys(small, manyKeys, 16)
	// A list of these has 12 MB.
	listedKeys = keys(small, 12_000, 1000)
	hotPuts    = repeat(1, 1, 4, send(put(hotKey, 16)))

	// The first is just within the limit on compared keys, and the second is far beyond it.
	rangeComparisons = repeat(1, 4, 16, send(
		txn(all(small).compareVersions(10), idleDelete),
		txn(all(small).compareVersions(maxOps), idleDelete)))

	// The audit log has to escape each of these bytes.
	unprintable = span{bytes.Repeat([]byte{0xf0}, 4096), bytes.Repeat([]byte{0xf1}, 4096)}
)

const tooManyOps = "too many operations"

var loads = []load{
	// Work on the threads that all users share.
	{
		Name: "compare-values", About: "600 transactions compare a value of 1.4 MB 128 times each",
		prepare: []action{keys(large, 1, 1_400_000), checkpoint},
		crowds: []crowd{once(1, 4, 50,
			send(txn(span{key: keyAt(large, 0)}.compareValues(maxOps), idleDelete)))},
		refusal: tooManyOps,
	}, {
		Name: "compare-ranges", About: "transactions compare 100,000 keys 10 or 128 times",
		prepare: []action{smallKeys},
		crowds:  []crowd{rangeComparisons},
		refusal: tooManyOps,
	}, {
		Name: "compare-racing", About: "the same comparisons, while the keys are being created",
		crowds:  []crowd{repeat(1, 2, 64, createNext), rangeComparisons},
		refusal: tooManyOps,
	}, {
		Name: "compare-behind", About: "comparisons of an empty range, behind a write that fills it",
		crowds: []crowd{
			repeat(1, 1, 1, send(tree([]int{20, 20, 20}, func(n int) any {
				return &pb.PutRequest{Key: keyAt(small, n)}
			}), all(small).delete())),
			repeat(1, 4, 64, send(txn(all(small).compareVersions(32), idleDelete))),
		},
	}, {
		Name: "delete-ranges", About: "deletes of 100,000 keys, which are put again",
		prepare: []action{smallKeys},
		crowds:  []crowd{repeat(1, 1, 1, destroy(all(small).delete(), smallKeys))},
	}, {
		Name: "revoke-leases", About: "revocations of a lease with 100,000 keys",
		prepare: []action{leasedKeys},
		crowds: []crowd{repeat(1, 1, 1,
			destroy(&pb.LeaseRevokeRequest{ID: largeLease}, leasedKeys))},
		refusal: "lease not found|lease already exists",
	},

	// Ways around the write rate.
	{
		Name: "large-deletes", About: "deletes of a missing key of 1 MB", Burst: megabyte,
		crowds: []crowd{repeat(1, 16, 1,
			send(single("/noisy/"+string(randomBytes(megabyte))).delete()))},
	}, {
		Name: "denied-roles", About: "RoleAdd with a name of 1 MB, which is denied",
		Modes: withUsers, Burst: megabyte,
		crowds: []crowd{repeat(1, 16, 1,
			send(&pb.AuthRoleAddRequest{Name: string(document(megabyte))}))},
		refusal: "permission denied",
	}, {
		Name: "copies", About: "a put of 800 kB, and then 300 transactions that copy 10 MB each",
		Burst:   11 * megabyte,
		prepare: []action{keys(large, 10, megabyte)},
		crowds: []crowd{
			once(1, 1, 1, send(put(hotKey, 800_000))),
			once(1, 10, 10, after(50*time.Millisecond, send(copies(10)))),
		},
	}, {
		Name: "empty-puts", About: "transactions of 128 empty puts", Burst: 100_000,
		crowds: []crowd{repeat(1, 16, 1, send(puts("/noisy/", 0, maxOps, &pb.PutRequest{})))},
	}, {
		Name: "large-puts", About: "puts of 1 MB from 16 hosts", Burst: megabyte,
		crowds: []crowd{repeat(16, 32, 1, send(put(hotKey, megabyte)))},
	}, {
		Name: "cancelled-puts", About: "puts of 50 kB that are cancelled at once", Burst: 100_000,
		crowds: []crowd{repeat(4, 4, 2, sendAndCancel(put(hotKey, 50_000)))},
	}, {
		Name: "history", About: "puts of one key, whose history would exceed the storage quota",
		Modes: []string{limits}, Flags: []string{"--quota-backend-bytes=24000000"},
		MinSeconds: 12, Burst: 100_000,
		crowds: []crowd{repeat(1, 4, 1, send(put(hotKey, 100_000)))},
	},

	// Reads.
	{
		Name: "unread-lists", About: "lists of 12 MB that seven hosts do not read", Modes: forReads,
		prepare: []action{listedKeys},
		crowds:  []crowd{once(1, 1, 1, occupy(all(small).get(), 32, 16, 8, 4, 2, 1, 1))},
	}, {
		Name: "medium-reads", About: "768 concurrent reads of 1,000 keys", Modes: forReads,
		prepare: []action{keys(small, 1000, 100)},
		crowds:  []crowd{repeat(8, 16, 16, send(all(small).get()))},
	}, {
		Name: "large-lists", About: "lists of 12 MB from eight hosts", Modes: forReads,
		prepare: []action{listedKeys},
		crowds:  []crowd{repeat(8, 8, 1, send(all(small).get()))},
	}, {
		Name: "sorted-lists", About: "lists that sort 100,000 keys by value", Modes: forReads,
		prepare: []action{smallKeys},
		crowds:  []crowd{repeat(8, 16, 4, send(all(small).sorted()))},
	}, {
		Name: "read-txns", About: "read-only transactions of 128 comparisons or sorted lists",
		Modes:   forReads,
		prepare: []action{smallKeys},
		crowds: []crowd{repeat(4, 8, 4, send(
			txn(some(small, 0, 1000).compareVersions(maxOps)),
			txn(all(small).compareVersions(maxOps)),
			txn(nil, slices.Repeat([]any{all(small).sorted()}, maxOps)...)))},
	},

	// Watches.
	{
		Name: "filtered-watches", About: "puts of a key whose 40,000 watches filter them out",
		prepare: []action{standingWatches(40_000, single(hotKey).watch(0, noPuts))},
		crowds:  []crowd{hotPuts},
	}, {
		Name: "busy-watches", About: "puts of a key whose 10,000 watches receive them",
		prepare: []action{standingWatches(10_000, single(hotKey).watch(0))},
		crowds:  []crowd{hotPuts},
	}, {
		Name: "future-watches", About: "puts of a key whose 40,000 watches start in the future",
		prepare: []action{standingWatches(40_000, all("/noisy/").watch(1<<40))},
		crowds:  []crowd{hotPuts},
	}, {
		Name: "old-watches", About: "watches that read or filter a history of 100,000 changes",
		Modes:   forReads,
		prepare: []action{smallKeys},
		crowds: []crowd{
			repeat(4, 4, 1, watchFor(time.Second, 10, all(small).watch(1))),
			repeat(4, 4, 1, watchFor(time.Second, 1000, all(small).watch(1, noPuts))),
		},
	}, {
		Name: "progress", About: "progress requests on streams of 1,000 watches", Modes: forReads,
		crowds: []crowd{repeat(4, 4, 2, floodProgress), hotPuts},
	}, {
		Name:  "watch-memory",
		About: "1.1 MB of watches at each of 100 hosts, while the quiet user has 3 MB",
		// Without users, the quiet host is rightly taken for the largest consumer.
		Modes: withUsers, Flags: []string{"--memory-budget-bytes=268435456"}, QuietWatches: 6000,
		crowds: []crowd{repeat(100, 100, 1,
			watchFor(time.Hour, 240, single(hotKey+strings.Repeat("k", 4000)).watch(0)))},
	}, {
		Name: "refused-watches", About: "watches without a login, which fill the audit log",
		Modes: withUsers, Flags: []string{"--audit-log-path={name}.audit"},
		crowds:  []crowd{repeat(1, 4, 2, anonymously(watchFor(0, 20, unprintable.watch(0))))},
		refusal: "user name is empty|permission denied",
	},

	// Leases and logins.
	{
		Name: "lease-ids", About: "grants of the 100 ids after the last one that a member chose",
		crowds:  []crowd{repeat(1, 1, 1, takeNextIDs)},
		refusal: "lease already exists",
	}, {
		Name: "lease-grants", About: "grants of leases that expire after two seconds",
		crowds: []crowd{repeat(8, 16, 32, send(&pb.LeaseGrantRequest{TTL: 2}))},
	}, {
		Name: "lease-renewals", About: "renewals on 96 streams", Modes: forReads,
		crowds: []crowd{repeat(8, 16, 2, floodRenewals)},
	}, {
		Name: "logins", About: "logins from 16 hosts, also as others with a wrong password",
		Modes: []string{limits},
		crowds: []crowd{repeat(16, 16, 8, anonymously(send(
			&pb.AuthenticateRequest{Name: "noisy", Password: password},
			&pb.AuthenticateRequest{Name: "quiet", Password: "wrong"},
			&pb.AuthenticateRequest{Name: "root", Password: "wrong"})))},
		refusal: "authentication failed",
	},

	// ZooKeeper's protocol.
	{
		Name: "zk-false-digest", About: "denied writes of 1 MB under the quiet user's digest name",
		Modes: []string{limits}, Limit: []string{"set-rate", "digest:quiet", "--bytes=10kB"},
		crowds:  []crowd{sessions("quiet:wrong", 1, 1, 1, setData(quietZnode, megabyte))},
		refusal: "not authenticated",
	}, {
		Name: "zk-large-writes", About: "setData of 1 MB from eight hosts",
		prepare: []action{znodes(0)},
		crowds:  []crowd{sessions(noisyDigest, 8, 16, 2, setData(noisyZnode, megabyte))},
	}, {
		Name: "zk-multis", About: "multis that change 10,000 znodes",
		prepare: []action{znodes(10_000)},
		crowds:  []crowd{sessions(noisyDigest, 4, 8, 2, setChildren(10_000))},
	}, {
		Name: "zk-children", About: "getChildren of 50,000 znodes", Modes: forReads,
		prepare: []action{znodes(50_000)},
		crowds:  []crowd{sessions(noisyDigest, 8, 16, 4, getChildren)},
	}, {
		Name: "zk-watches", About: "new watches of 96 sessions, half of which multis fire",
		Modes:   forReads,
		prepare: []action{znodes(1000)},
		crowds: []crowd{
			sessions(noisyDigest, 8, 32, 16, watchChild),
			sessions(noisyDigest, 1, 1, 1, setChildren(1000)),
		},
	},
}
