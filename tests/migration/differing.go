package main

// This file has the scenarios in which the members' states differ, or in which Tenure cannot
// execute a request as etcd does.

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	etcd "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
)

// edit changes the bytes of a stopped etcd's database in place. etcd does not notice, because the
// data pages have no checksums.
func (m *Member) edit(change func([]byte) []byte) {
	path := filepath.Join(m.dataDir, "member", "snap", "db")
	before := must(os.ReadFile(path))
	after := change(slices.Clone(before))
	check(!bytes.Equal(before, after) && len(before) == len(after), "the database of %s was not changed in place", m.name)
	must(0, os.WriteFile(path, after, 0o600))
}

func (m *Member) damage() {
	m.edit(func(file []byte) []byte { return bytes.ReplaceAll(file, []byte("the value"), []byte("different")) })
}

// awaitValue waits until the member serves "key", and fails if it ever serves the damaged value.
func (m *Member) awaitValue(client *etcd.Client) {
	eventually(m.name+" serves", func() error {
		check(m.isRunning(), "%s has exited", m.name)
		response, err := client.Get(within(time.Second), "key", etcd.WithSerializable())
		check(err != nil || string(response.Kvs[0].Value) == "the value", "%s serves a wrong value", m.name)
		return err
	})
}

// conclude checks that all members have the same state, have no alarm, and that the cluster accepts
// a write. It returns the state before that write.
func (c *Cluster) conclude() string {
	c.isUnusual = true
	for _, member := range c.members {
		member.awaitReady()
	}
	state := c.agree()
	check(!strings.Contains(state, "alarm"), "there is an alarm: %s", state)
	must(c.connect().Put(soon(), "last", ""))
	return state
}

// diverged migrates a cluster whose etcd leader has a damaged value. The seed decides whether that
// member is replaced first, second or last, and whether the history is compacted beforehand. It
// needs three members.
func diverged(c *Cluster) {
	c.begin()
	revision := must(c.connect().Put(soon(), "key", "the value")).Header.Revision
	if c.seed%2 == 0 {
		must(c.connect().Compact(soon(), revision, etcd.WithCompactPhysical()))
	}
	c.agree()
	order, turn := c.shuffled(), int(c.seed%3)
	odd := order[turn]
	odd.stop(syscall.SIGTERM)
	odd.damage()
	odd.start(false)
	odd.awaitReady()
	if leader := c.leader(); leader != odd {
		must(c.connect(leader).MoveLeader(soon(), must(c.connect(odd).Get(soon(), "ready")).Header.MemberId))
	}
	for position, member := range order {
		client := c.connect(member)
		member.stop(syscall.SIGTERM)
		member.start(true)
		if position == 1 && turn == 2 {
			// The damaged leader is the only etcd left to compare keys with.
			member.awaitLog("no other member can break the tie")
			// Requests that normally need a snapshot must not make the others take the damaged one.
			addManyPermissions(c.connect(odd), "many")
			time.Sleep(3 * time.Second)
			continue
		}
		member.awaitValue(client)
	}
	odd.awaitLog("requesting a snapshot")
	c.conclude()
	for _, member := range c.members {
		member.awaitValue(c.connect(member))
		isOverwritten := regexp.MustCompile("keys.* differ.*requesting a snapshot").MatchString(member.log())
		check(member == odd || !isOverwritten, "the healthy %s was overwritten", member.name)
	}
}

// witness starts Tenure on a member with a damaged value and on a lagging member, so that the
// damaged one is elected. The healthy member starts last. It needs three members.
//
// The seed selects one of three cases: the lagging member catches up from the log; it catches up
// from a snapshot; or it does so from a snapshot, and the leader has also compacted its log when
// the healthy member starts.
func witness(c *Cluster) {
	c.begin()
	leader := c.leader()
	behind, healthy, client := c.others(leader)[0], c.others(leader)[1], c.connect(leader)
	must(client.Put(soon(), "key", "the value"))
	c.agree()
	behind.stop(syscall.SIGTERM)
	isFar, isLate := c.seed%3 > 0, c.seed%3 == 2
	for number := range 40 {
		value := "small"
		if isFar {
			value = strings.Repeat("x", 1<<20)
		}
		must(client.Put(soon(), fmt.Sprint("later", number), value))
	}
	c.signalAll(syscall.SIGTERM)
	leader.damage()
	if isLate {
		c.snapshotOften()
	}
	leader.start(true)
	behind.start(true)
	leader.awaitLog("switched to")
	if isFar {
		behind.awaitReady()
	} else {
		leader.awaitLog("waiting for a quorum of members with the same keys")
	}
	for number := 0; isLate && number < 2_000; number++ {
		must(client.Put(soon(), "other", "value"))
	}
	if isLate {
		// The leader retains its log for a follower that was reachable recently. Wait that out.
		time.Sleep(12 * time.Second)
		must(client.Put(soon(), "other", "value"))
	}
	healthy.start(true)
	if isFar {
		healthy.awaitLog("no quorum confirms either")
		eventually("the alarm", func() error {
			if !strings.Contains(leader.rest(), "CORRUPT") {
				return errors.New("there is none")
			}
			return nil
		})
	} else {
		leader.awaitLog("keys differ from those of a quorum")
		c.conclude()
		leader.awaitValue(client)
	}
	check(healthy.isRunning() && !strings.Contains(healthy.log(), "snapshot;"), "the healthy member was stopped or overwritten")
	if isFar {
		// Recover as the error message advises: force a new cluster from the healthy member.
		c.signalAll(syscall.SIGTERM)
		c.members, healthy.flags = []*Member{healthy}, []string{"--force-new-cluster"}
		c.startAll(true)
		must(c.connect().AlarmDisarm(soon(), &etcd.AlarmMember{}))
		c.conclude()
	}
	healthy.awaitValue(c.connect(healthy))
}

// authRevisions gives each etcd member a different auth revision, and checks that Tenure repairs
// all members but one. With an odd seed, etcd 3.4 or users, all members are replaced at once.
func authRevisions(c *Cluster) {
	c.begin()
	client := c.connect()
	must(client.UserAdd(soon(), "ann", "ann"))
	must(client.Put(soon(), "key", "the value"))
	c.agree()
	c.signalAll(syscall.SIGTERM)
	for position, member := range c.members {
		member.edit(func(file []byte) []byte {
			for _, at := range regexp.MustCompile("authRevision\x00").FindAllIndex(file, -1) {
				binary.BigEndian.PutUint64(file[at[1]-1:], uint64(30+position))
			}
			return file
		})
	}
	isCold := c.seed%2 == 1 || c.isOld() || c.hasUsers
	c.startAll(isCold)
	for _, member := range c.shuffled() {
		if !isCold {
			member.replace(true)
		}
	}
	c.conclude()
	repaired := slices.DeleteFunc(slices.Clone(c.members), func(it *Member) bool { return !strings.Contains(it.log(), "users, roles or alarms differ") })
	check(len(repaired) == len(c.members)-1, "%d members have logged a repair", len(repaired))
}

// shortLeases grants leases during the migration whose TTL etcd raises to its minimum of one and a
// half election timeouts. Tenure must compute the same TTL, without a repair.
func shortLeases(c *Cluster) {
	c.flags = append(c.flags, "--election-timeout", []string{"5000", "600"}[c.seed%2], "--heartbeat-interval", "100")
	c.begin()
	members := c.shuffled()
	last := members[len(members)-1]
	for _, member := range members[:len(members)-1] {
		member.replace(true)
		lease := must(c.connect(last).Grant(soon(), 1))
		must(c.connect().KeepAlive(context.Background(), lease.ID))
		granted := must(c.connect(member).TimeToLive(soon(), lease.ID)).GrantedTTL
		check(granted == lease.TTL, "etcd has granted %d s, and Tenure %d s", lease.TTL, granted)
	}
	last.replace(true)
	c.conclude()
	for _, member := range c.members {
		check(!strings.Contains(member.log(), "requesting a snapshot"), "%s has needed a repair", member.name)
	}
}

// addManyPermissions creates a role with so many permissions that etcd may reorder them.
func addManyPermissions(client *etcd.Client, role string) {
	must(client.RoleAdd(soon(), role))
	for number := range 20 {
		must(client.RoleGrantPermission(soon(), role, fmt.Sprint("k", number%3), fmt.Sprint("l", number), 0))
	}
}

// nested returns a put that is nested in depth transactions.
func nested(depth int, key string) etcd.Op {
	operation := etcd.OpPut(key, fmt.Sprint("at depth ", depth))
	for range depth {
		operation = etcd.OpTxn(nil, []etcd.Op{operation}, nil)
	}
	return operation
}

// verbatim is a gRPC codec that sends raw bytes, for requests that the client refuses to encode.
type verbatim struct{}

func (verbatim) Marshal(message any) ([]byte, error) { return message.([]byte), nil }
func (verbatim) Unmarshal([]byte, any) error         { return nil }
func (verbatim) Name() string                        { return "proto" }

// withName calls a method of the Auth service whose request has only a name. The name need not be
// UTF-8.
func withName(client *etcd.Client, method, name string) error {
	request := protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), name)
	return client.ActiveConnection().Invoke(soon(), "/etcdserverpb.Auth/"+method, request, nil, grpc.ForceCodec(verbatim{}))
}

// unusual has etcd's leader execute unusual requests, and checks which of them make Tenure need a
// snapshot. All other members are replaced first, so that etcd commits nothing without Tenure.
func unusual(c *Cluster) {
	c.flags = append(c.flags, "--max-txn-ops", "1000")
	c.isUnusual, c.compactsAtZero = true, true
	c.begin()
	leader := c.leader()
	client := c.connect(leader)
	// etcd caches a hash for revision 0, and from then on returns it for the latest revision.
	must(client.Compact(soon(), 0))
	must(client.Put(soon(), "key", "first"))
	must(client.Compact(soon(), must(client.Put(soon(), "key", "second")).Header.Revision))
	for _, member := range c.others(leader) {
		member.replace(true)
	}
	follower, snapshots := c.others(leader)[0], 0
	step := func(what string, needsSnapshot bool, requests func()) {
		requests()
		if needsSnapshot {
			eventually("a snapshot after "+what, func() error {
				if strings.Count(follower.log(), "installing a snapshot") == snapshots {
					return errors.New("none was installed")
				}
				return nil
			})
		}
		c.agree()
		count := strings.Count(follower.log(), "installing a snapshot")
		check(needsSnapshot || count == snapshots, "%s has needed a snapshot", what)
		check(!follower.hasSwitched(), "%s has caused the switch", what)
		snapshots = count
	}
	step("nested transactions", false, func() {
		for _, depth := range []int{60, 129} {
			must(client.Do(soon(), nested(depth, "key")))
		}
	})
	step("an undefined type of permission", false, func() {
		must(client.RoleAdd(soon(), "role"))
		must(client.RoleGrantPermission(soon(), "role", "k", "", etcd.PermissionType(authpb.Permission_WRITE)))
		must(client.RoleGrantPermission(soon(), "role", "k", "", 3))
	})
	if c.hasUsers {
		step("a restricted user's inverted range", true, func() {
			must(client.UserAdd(soon(), "ann", "ann"))
			must(client.RoleGrantPermission(soon(), "role", "m", "p", etcd.PermissionType(authpb.Permission_READWRITE)))
			must(client.UserGrantRole(soon(), "ann", "role"))
			c.connectAs("ann", leader).Txn(soon()).Then(etcd.OpPut("m", ""), etcd.OpDelete("o", etcd.WithRange("n"))).Commit()
		})
	}
	step("a very deep transaction", true, func() { must(client.Do(soon(), nested(400, "key"))) })
	step("many permissions", true, func() { addManyPermissions(client, "many") })
	if c.version < "3.7" {
		step("a name that is not UTF-8", true, func() {
			must(0, withName(client, "RoleAdd", "r\xf4le"))
			time.Sleep(5 * time.Second)
			must(0, withName(client, "RoleDelete", "r\xf4le"))
		})
	}
	// Stop or kill the last etcd before any other member has received its snapshot.
	received := func() (count int) {
		for _, member := range c.others(leader) {
			count += strings.Count(member.log(), "receiving a snapshot")
		}
		return count
	}
	before := received()
	must(client.Do(soon(), nested(400, "last")))
	if c.seed%2 == 0 {
		leader.stop(syscall.SIGKILL)
		time.Sleep(3 * time.Second)
		// On a busy machine, a snapshot may have arrived before the signal.
		if received() == before {
			check(!follower.hasSwitched(), "the others have switched without the last etcd")
			leader.start(false)
			c.agree()
		}
	}
	leader.stop(syscall.SIGTERM)
	leader.start(true)
	c.conclude()
	check(must(c.connect().Get(soon(), "last")).Count == 1, "the last write is lost")
}

// random replaces members that have random flags, with random requests in between. These include
// requests that Tenure may execute differently from etcd.
func random(c *Cluster) {
	c.flags = append(c.flags, "--max-txn-ops", []string{"128", "1000"}[c.random.IntN(2)])
	if c.random.IntN(2) == 0 {
		c.snapshotOften()
	}
	for _, member := range c.members {
		member.flags = []string{"--election-timeout", []string{"600", "1000", "2500", "5000"}[c.random.IntN(4)]}
	}
	c.isUnusual, c.compactsAtZero = true, c.random.IntN(2) == 0
	c.begin()
	if c.compactsAtZero {
		must(c.connect().Compact(soon(), 0))
	}
	c.mix(100, true)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	for _, member := range c.shuffled() {
		// Members may disagree on this lease: each computes the minimum TTL from its own flags.
		client := c.connect()
		var lease *etcd.LeaseGrantResponse
		eventually("a short lease", func() (err error) {
			lease, err = client.Grant(soon(), 5)
			return err
		})
		must(client.KeepAlive(ctx, lease.ID))
		member.replace(true)
		c.mix(150, true)
		eventually("the keys agree", func() error { return c.compare((*Member).keys) })
	}
	c.conclude()
}
