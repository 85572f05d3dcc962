package main

// This file has the loads with requests that few programs send.

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/protobuf/proto"
)

const (
	kv, leases, maintenance = "/etcdserverpb.KV/", "/etcdserverpb.Lease/", "/etcdserverpb.Maintenance/"
	election, lock          = "/v3electionpb.Election/", "/v3lockpb.Lock/"
	lockName                = "/noisy/lock"
)

var gzipped = grpc.UseCompressor("gzip")

func init() {
	encoding.RegisterCompressor(&cheapGzip{})
	loads = append(loads, unusualLoads...)
}

var unusualLoads = []load{
	// Many small requests.
	{
		Name: "tiny-reads", About: "6,400 concurrent gets",
		crowds: []crowd{repeat(1, 64, 100, send(single(hotKey).get()))},
	}, {
		Name: "small-reads", About: "4,096 concurrent reads of 64 keys",
		prepare: []action{keys(small, 64, 400)},
		crowds:  []crowd{repeat(1, 64, 64, send(all(small).get()))},
	}, {
		Name: "small-txns", About: "2,048 concurrent nested transactions of 15 kB, which go through the log",
		crowds: []crowd{repeat(1, 32, 64, invoke(kv+"Txn", func() proto.Message {
			return tree([]int{10, 10, 9}, func(int) any { return single("/noisy/").get() })
		}))},
	}, {
		Name: "lease-lists", About: "1,024 concurrent lists of 8,000 leases",
		prepare: []action{manyLeases(8000, time.Hour)},
		crowds:  []crowd{repeat(1, 16, 64, invoke(leases+"LeaseLeases", fields()))},
		refusal: "permission denied",
	}, {
		Name: "lease-keys", About: "2,048 concurrent TimeToLive calls for 4,900 keys",
		prepare: []action{send(&pb.LeaseGrantRequest{ID: largeLease, TTL: 600}),
			func(c *client, _ int) error { return c.fill(small, 4900, &pb.PutRequest{Lease: largeLease}) }},
		crowds: []crowd{repeat(1, 32, 64, invoke(leases+"LeaseTimeToLive", fields(largeLease, 1)))},
	}, {
		Name: "status", About: "floods of Status, MemberList and Alarm",
		crowds: []crowd{
			repeat(1, 16, 100, invoke(maintenance+"Status", fields())),
			repeat(1, 16, 100, invoke(maintenance+"Alarm", fields())),
			repeat(1, 16, 100, invoke("/etcdserverpb.Cluster/MemberList", fields(1))),
		},
	}, {
		Name: "scans", About: "floods of du, holders and HashKV on 100,000 keys",
		prepare: []action{smallKeys},
		crowds: []crowd{
			repeat(1, 4, 16, invoke("/tenurepb.Admin/Usage", fields("/noisy/", 16, 1000, "0"))),
			repeat(1, 4, 64, invoke("/tenurepb.Admin/Holders", fields("/noisy/small"))),
			repeat(1, 4, 16, invoke(maintenance+"HashKV", fields())),
		},
		refusal: "permission denied",
	}, {
		Name: "range-streams", About: "256 concurrent RangeStreams of 12 MB",
		prepare: []action{listedKeys},
		crowds:  []crowd{repeat(4, 16, 16, follow(kv+"RangeStream", all(small).get()))},
	}, {
		Name: "metrics", About: "GET /metrics on 1,000 connections, without a login",
		crowds: []crowd{repeat(1, 1, 1000, web("GET", "/metrics", ""))},
	}, {
		Name: "connections", About: "connections that are opened, used once, and reset",
		crowds:  []crowd{repeat(1, 1, 500, reconnect)},
		refusal: "dial tcp|read tcp",
	},

	// Compression and JSON.
	{
		Name: "gzip-lists", About: "128 concurrent compressed reads of 240 kB",
		prepare: []action{keys(large, 1, 240_000)},
		crowds:  []crowd{repeat(1, 8, 16, invoke(kv+"Range", just(all(large).get()), gzipped))},
	}, {
		Name: "gzip-gets", About: "512 concurrent compressed reads of 30 kB of two letters",
		prepare: []action{send(&pb.PutRequest{Key: []byte(hotKey), Value: twoLetters(30_000)})},
		crowds:  []crowd{repeat(1, 8, 64, invoke(kv+"Range", just(single(hotKey).get()), gzipped))},
	}, {
		Name: "gzip-watches", About: "puts of 60 kB of two letters, with 128 compressed watch streams",
		crowds: []crowd{
			once(1, 8, 16, follow("/etcdserverpb.Watch/Watch", create(single(hotKey).watch(0)), gzipped)),
			repeat(1, 1, 1, after(200*time.Millisecond,
				send(&pb.PutRequest{Key: []byte(hotKey), Value: twoLetters(60_000)}))),
		},
	}, {
		Name: "gzip-requests", About: "gets of a key of 1.4 MB, which is compressed to 1.4 kB",
		crowds: []crowd{repeat(1, 16, 16, invoke(kv+"Range", func() proto.Message {
			return single(hotKey + strings.Repeat("k", 1_400_000)).get()
		}, gzipped))},
	}, {
		Name: "json-txns", About: "JSON transactions of 60 kB on 256 connections",
		crowds: []crowd{repeat(1, 1, 256, web("POST", "/v3/kv/txn",
			`{"success":[`+strings.Repeat(`{},`, 20_000)+`{}]}`))},
	}, {
		Name: "json-large", About: "JSON transactions of 1.5 MB on 32 connections",
		crowds: []crowd{repeat(4, 4, 8, web("POST", "/v3/kv/txn",
			`{"success":[`+strings.Repeat(`{},`, 500_000)+`{}]}`))},
	}, {
		Name: "json-lists", About: "JSON lists of 1,000 keys on 256 connections",
		prepare: []action{keys(small, 1000, 16)},
		crowds: []crowd{repeat(1, 1, 256, web("POST", "/v3/kv/range",
			`{"key":"L25vaXN5Lw==","range_end":"L25vaXN5MA=="}`))},
	},

	// Large and nested transactions.
	{
		Name: "nested-writes", About: "nested transactions of 64,000 deletes",
		HasLongEntries: true,
		crowds: []crowd{repeat(1, 4, 2, invoke(kv+"Txn", func() proto.Message {
			return tree([]int{40, 40, 40}, deleteIn("/noisy/b"))
		}))},
	}, {
		Name: "nested-puts", About: "nested transactions of 64,000 puts",
		HasLongEntries: true,
		crowds: []crowd{repeat(1, 4, 2, invoke(kv+"Txn", func() proto.Message {
			return tree([]int{40, 40, 40}, func(n int) any {
				return &pb.PutRequest{Key: shortKey("/noisy/b", n)}
			})
		}))},
	}, {
		Name: "nested-reads", About: "nested read-only transactions of 64,000 gets",
		HasLongEntries: true,
		crowds: []crowd{repeat(4, 8, 2, invoke(kv+"Txn", func() proto.Message {
			return tree([]int{40, 40, 40}, func(int) any { return single(hotKey).get() })
		}))},
	}, {
		Name: "nested-empty", About: "invalid transactions of 700,000 empty comparisons",
		crowds: []crowd{repeat(4, 8, 2, invoke(kv+"Txn", func() proto.Message {
			return txn(slices.Repeat([]*pb.Compare{{}}, 700_000))
		}))},
		refusal: tooManyOps,
	}, {
		Name: "nested-hosts", About: "invalid transactions of 250,000 comparisons from 32 hosts",
		crowds: []crowd{repeat(32, 32, 1, invoke(kv+"Txn", func() proto.Message {
			return txn(slices.Repeat([]*pb.Compare{{}}, 250_000))
		}))},
		refusal: tooManyOps,
	}, {
		Name:  "nested-overlap",
		About: "one transaction in which a delete with a key of 600 kB covers 26,000 others",
		crowds: []crowd{once(1, 1, 1, invoke(kv+"Txn", func() proto.Message {
			long := span{append([]byte("/noisy/a"), make([]byte, 600_000)...), []byte("/noisy/c")}
			return txn(nil,
				txn(nil, tree([]int{30, 30, 30}, deleteIn("/noisy/d")), long.delete()),
				tree([]int{29, 30, 30}, deleteIn("/noisy/b")))
		}))},
	}, {
		Name: "long-keys", About: "comparisons and sorts of 200 keys of 1 MB, and a delete of 20 of them",
		prepare: []action{longKeys(200)},
		crowds: []crowd{
			repeat(1, 4, 4, send(txn(all(large).compareVersions(maxOps), idleDelete),
				&pb.RangeRequest{Key: all(large).key, RangeEnd: all(large).end, Limit: 1,
					SortTarget: pb.RangeRequest_VERSION, SortOrder: pb.RangeRequest_DESCEND})),
			once(1, 1, 1, after(1500*time.Millisecond, send(all(large+"0").delete()))),
		},
	}, {
		Name: "kept-responses", About: "exactly-once reads, whose responses of 4 kB are kept",
		Burst:   100_000,
		prepare: []action{keys(small, 1, 3900)},
		crowds:  []crowd{repeat(1, 4, 4, inSession(txn(nil, all(small).get(), idleDelete)))},
	}, {
		Name: "long-history", About: "puts and deletes of keys of 500 kB, with a quota but no rate",
		Modes: []string{limits}, Flags: []string{"--quota-backend-bytes=24000000"}, MinSeconds: 8,
		Limit: []string{"set-rate", "noisy", "--writes=100000", "--bytes=unlimited"},
		crowds: []crowd{repeat(1, 8, 4, send(
			txn(nil, txn(nil, put(hotKey+strings.Repeat("k", 500_000), 0)), txn(nil, all(hotKey).delete()))))},
	},

	// Locks, elections, leases and watches.
	{
		Name: "lock-waiters", About: "3,200 waiters for one lock, who give up after a second",
		crowds: []crowd{repeat(1, 16, 200, within(time.Second, invoke(lock+"Lock", fields(lockName))))},
	}, {
		Name: "observers", About: "2,000 observers of a leader whose value of 100 kB changes",
		prepare: []action{send(put(lockName+"/1", 1))},
		crowds: []crowd{
			once(1, 20, 100, follow(election+"Observe", fields(lockName)())),
			repeat(1, 1, 1, after(100*time.Millisecond, send(put(lockName+"/1", 100_000)))),
		},
	}, {
		Name: "lease-expiries", About: "100,000 leases that expire within a second", MinSeconds: 7,
		prepare: []action{manyLeases(100_000, 9*time.Second)},
	}, {
		Name: "watch-streams", About: "puts of a key that 10,000 streams watch",
		crowds: []crowd{once(1, 20, 500, watchFor(time.Hour, 1, single(hotKey).watch(0))), hotPuts},
	}, {
		Name: "large-events", About: "puts of 1 MB, with 1,024 watches that want the previous value",
		crowds: []crowd{
			once(1, 16, 16, watchFor(time.Hour, 4, &pb.WatchCreateRequest{Key: []byte(hotKey), PrevKv: true})),
			repeat(1, 1, 1, send(put(hotKey, megabyte))),
		},
	}, {
		Name: "idle-watches", About: "revisions of 27,000 changes beside 200,000 distinct range watches",
		prepare: []action{distinctWatches(200_000, time.Hour)},
		crowds: []crowd{repeat(1, 1, 1, invoke(kv+"Txn", func() proto.Message {
			return tree([]int{30, 30, 30}, func(n int) any { return &pb.PutRequest{Key: keyAt(small, 7*n)} })
		}))},
	},

	// ZooKeeper's protocol.
	{
		Name: "zk-acl-multis", About: "multis that check 200 znodes with ACLs of 40,000 addresses",
		prepare: []action{znodes(0), guardedZnodes(200)},
		crowds:  []crowd{sessions(noisyDigest, 1, 2, 1, setChildren(200))},
	}, {
		Name: "zk-acl-reads", About: "multi-reads of 200 znodes with ACLs of 40,000 addresses",
		prepare: []action{znodes(0), guardedZnodes(200)},
		crowds:  []crowd{repeat(1, 1, 4, zkRepeat(multiRead(opGetData, 200, child)))},
	}, {
		Name: "zk-multi-reads", About: "multi-reads of 30,000 znodes in 32 sessions",
		prepare: []action{znodes(30_000)},
		crowds:  []crowd{repeat(1, 1, 32, zkRepeat(multiRead(opGetData, 30_000, child)))},
	}, {
		Name: "zk-multi-lists", About: "multi-reads that list 10,000 znodes 1,000 times",
		prepare: []action{znodes(10_000)},
		crowds: []crowd{repeat(1, 1, 16,
			zkRepeat(multiRead(opGetChildren, 1000, func(int) string { return noisyZnode })))},
	}, {
		Name: "zk-set-watches", About: "setWatches with 80,000 paths in 16 sessions",
		crowds: []crowd{repeat(1, 1, 16, zkRepeat(setWatches(80_000)))},
	}, {
		Name: "zk-barrier-acls", About: "writes that alternate with reads of 200 ACLs of 1 MB",
		prepare: []action{znodes(0), guardedZnodes(200)},
		crowds:  []crowd{repeat(1, 1, 4, zkRepeat(betweenWrites(200, opGetData)))},
	}, {
		Name: "zk-barrier-watches", About: "writes that alternate with 1,000 watches in 500 sessions",
		prepare: []action{znodes(0)},
		crowds:  []crowd{repeat(1, 1, 500, zkRepeat(betweenWrites(1000, opExists)))},
	}, {
		Name: "zk-counts", About: "pipelined getAllChildrenNumber of 50,000 znodes in 64 sessions",
		prepare: []action{znodes(50_000)},
		crowds: []crowd{repeat(1, 1, 64, zkRepeat(func() []byte {
			return bytes.Repeat(frame(1, opCount, noisyZnode), 100)
		}))},
	}, {
		Name: "zk-pipelines", About: "pipelined exists calls in 500 sessions",
		crowds: []crowd{repeat(1, 1, 500, zkRepeat(func() []byte {
			return bytes.Repeat(frame(1, opExists, "/", false), 5000)
		}))},
	}, {
		Name: "zk-auths", About: "sessions that add 3,000 digest identities",
		crowds: []crowd{repeat(1, 1, 16, zkRepeat(func() (frames []byte) {
			for n := range 3000 {
				frames = append(frames, frame(-4, opAuth, 0, "digest", fmt.Sprint("u:", n))...)
			}
			return append(frames, frame(1, opClose)...)
		}))},
		refusal: "read tcp",
	}, {
		Name: "zk-sessions", About: "sessions that are opened and abandoned",
		crowds: []crowd{repeat(1, 1, 500, func(c *client, _ int) error {
			conn, err := zkOpen(c.member)
			if err == nil {
				conn.Close()
			}
			return err
		})},
		refusal: "dial tcp|read tcp",
	}, {
		Name:    "zk-deep-paths",
		About:   "multis on a znode at depth 4,000, whose ancestors have recursive watches",
		prepare: []action{znodes(0), deepZnodes},
		crowds: []crowd{sessions(noisyDigest, 1, 2, 1, func(c *client, _ int) error {
			change := &zk.SetDataRequest{Path: deepPath(depth), Version: -1}
			return errorOf(c.zookeeper.Multi(slices.Repeat([]any{change}, 120)...))
		})},
	}, {
		Name:    "zk-deep-multis",
		About:   "multis of 6,000 changes at depth 32, below recursive watches",
		prepare: []action{znodes(0), deepZnodes},
		crowds: []crowd{sessions(noisyDigest, 1, 2, 1, func(c *client, _ int) error {
			change := &zk.SetDataRequest{Path: deepPath(32), Version: -1}
			return errorOf(c.zookeeper.Multi(slices.Repeat([]any{change}, 6000)...))
		})},
	}, {
		Name:    "zk-fan-out",
		About:   "multis of 6,000 changes of 64 znodes, which 300 sessions watch",
		prepare: []action{znodes(64), watchChildren(300, 64, 0)},
		crowds:  []crowd{sessions(noisyDigest, 1, 2, 1, setAround(6000, 64))},
	}, {
		Name:    "zk-acl-events",
		About:   "multis of 2,000 changes of four watched znodes with ACLs of 40,000 addresses",
		prepare: []action{znodes(0), guardedZnodes(4), watchChildren(2, 4, 0)},
		crowds:  []crowd{sessions(noisyDigest, 1, 2, 1, setAround(2000, 4))},
	}, {
		Name:    "zk-identities",
		About:   "changes of a znode with a long ACL, whose 100 watchers have 1,000 identities each",
		prepare: []action{znodes(0), guardedZnodes(1), watchChildren(100, 1, 1000)},
		crowds:  []crowd{sessions(noisyDigest, 1, 1, 1, setAround(200, 1))},
	}, {
		Name: "zk-quotas", About: "quotas on 100,000 znodes, which are set and removed",
		prepare: []action{znodes(100_000)},
		crowds:  []crowd{sessions(noisyDigest, 1, 4, 4, toggleQuota)},
		refusal: "node already exists|node does not exist",
	}, {
		Name: "zk-ephemerals", About: "sessions that close with 20,000 ephemeral znodes",
		prepare: []action{znodes(0)},
		crowds:  []crowd{repeat(1, 1, 4, closeWithEphemerals)},
	},
}
