package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcd "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
)

// shuffled returns the members in a random order.
func (c *Cluster) shuffled() []*Member {
	members := slices.Clone(c.members)
	c.random.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	return members
}

// roll restarts the members one at a time, as Tenure or as etcd. It checks that no member switches
// to Tenure's protocol while an etcd member remains.
func (c *Cluster) roll(load *Load, toTenure bool) {
	for _, member := range c.shuffled() {
		check(!slices.ContainsFunc(c.members, (*Member).hasSwitched), "a member has switched while %s is an etcd", member.name)
		member.replace(toTenure)
		load.awaitWrites(100)
	}
}

func rolling(c *Cluster) {
	c.begin()
	c.mix(100, true)
	load := c.startLoad(5)
	c.roll(load, true)
	load.finish()
	c.agree()
}

func pause(c *Cluster) {
	c.begin()
	load := c.startLoad(5)
	c.roll(load, false)
	reference := load.takePause()
	c.roll(load, true)
	found := load.takePause()
	load.finish()
	c.agree()
	fmt.Printf("longest write pause: %v in a rolling restart of etcd, %v in the migration\n", reference, found)
	check(found <= reference+time.Second, "the pause is too long")
}

func (c *Cluster) snapshotOften() {
	flag := "--snapshot-catchup-entries"
	if strings.HasPrefix(c.version, "3.5.") {
		flag = "--experimental-snapshot-catchup-entries"
	}
	c.flags = append(c.flags, "--snapshot-count", "50", flag, "20")
}

func following(c *Cluster) {
	c.snapshotOften()
	c.begin()
	c.mix(100, true)
	first := c.others(c.leader())[0]
	first.replace(true)
	c.mix(400, true)
	c.agree()
	first.awaitLog("HashKV matches")

	// A token that one member has issued is valid at all members.
	for _, issuer := range c.members {
		if !c.hasUsers {
			break
		}
		token := must(c.connect(issuer).Authenticate(soon(), "root", "root")).Token
		c.agree()
		for _, member := range c.members {
			connection := must(grpc.NewClient(strings.TrimPrefix(member.client, "http://"), grpc.WithTransportCredentials(insecure.NewCredentials())))
			must(pb.NewKVClient(connection).Range(metadata.AppendToOutgoingContext(soon(), "token", token), &pb.RangeRequest{Key: []byte("k")}))
			connection.Close()
		}
	}

	// A restricted user's transaction is executed either by all members or by none.
	if c.hasUsers {
		// The random requests may have revoked the permissions of the user's other roles.
		must(c.connect().RoleAdd(soon(), "own"))
		must(c.connect().RoleGrantPermission(soon(), "own", "k1", "k3", etcd.PermissionType(etcd.PermReadWrite)))
		must(c.connect().UserGrantRole(soon(), "ann", "own"))
		ann := c.connectAs("ann", first)
		for key, isPermitted := range map[string]bool{"k2": true, "other": false} {
			response, err := ann.Txn(soon()).Then(etcd.OpPut("k1", key), etcd.OpGet(key)).Commit()
			check((err == nil && response.Succeeded) == isPermitted, "a transaction that reads %s: %v", key, err)
			c.agree()
		}
	}

	// Renewals at a Tenure member keep a lease alive, and the lease expires when they stop.
	client := c.connect(first)
	lease := must(client.Grant(soon(), 3)).ID
	for range 10 {
		time.Sleep(500 * time.Millisecond)
		check(must(client.KeepAliveOnce(soon(), lease)).TTL == 3, "the renewal has another TTL")
	}
	eventually("the lease runs out", func() error {
		if must(client.TimeToLive(soon(), lease)).TTL != -1 {
			return errors.New("it is still there")
		}
		return nil
	})
	_, err := client.MemberAdd(soon(), []string{"http://127.0.0.1:1"})
	check(err != nil && strings.Contains(err.Error(), "to an etcd member"), "a membership change at Tenure: %v", err)

	// A leadership transfer to a Tenure member is redirected to an etcd member.
	leader, id := c.leader(), must(client.Get(soon(), "ready")).Header.MemberId
	c.connect(leader).MoveLeader(within(time.Second), id)
	check(!c.leader().isTenure && c.leader() != leader && !first.hasSwitched(), "the transfer was not redirected")

	first.stop(syscall.SIGKILL)
	c.mix(300, true)
	first.start(true)
	first.awaitLog("installing a snapshot")
	first.awaitReady()
	c.mix(100, true)
	state := c.agree()

	// The members are taken over at different indexes, and must still find their states equal.
	for _, member := range c.others(first) {
		member.replace(true)
		c.mix(50, true)
	}
	check(c.agree() != state && first.hasSwitched(), "nothing has happened")
}

// join adds a new member through the etcd member at, and starts it. The request is retried, because
// etcd rejects it in the first seconds after a peer has connected.
func (c *Cluster) join(at *Member, isLearner, isTenure bool) (member *Member, id uint64) {
	client, member := c.connect(at), c.addMember()
	add := client.MemberAdd
	if isLearner {
		add = client.MemberAddAsLearner
	}
	eventually("adding a member", func() error {
		response, err := add(soon(), []string{member.peer})
		if err == nil {
			id = response.Member.ID
		}
		return err
	})
	member.joins = true
	member.start(isTenure)
	return member, id
}

func learner(c *Cluster) {
	if c.random.IntN(2) == 0 {
		c.snapshotOften()
	}
	c.begin()
	c.mix(200, true)
	load, first := c.startLoad(10), c.members[0]
	member, id := c.join(first, true, true)
	member.awaitLog("HashKV matches")
	// The learner forwards reads and writes to etcd's leader.
	member.awaitReady()
	must(c.connect(member).Put(soon(), "through-the-learner", ""))
	eventually("the promotion", func() error {
		_, err := c.connect(first).MemberPromote(soon(), id)
		return err
	})
	member.awaitReady()
	// An etcd member can join a cluster that has a Tenure member.
	other, _ := c.join(first, false, false)
	other.awaitReady()
	load.finish()
	c.mix(100, false)
	c.agree()

	// The Tenure member refuses to restart without its data directory.
	member.stop(syscall.SIGKILL)
	must(0, os.Rename(member.dataDir, c.path("aside")))
	member.start(true)
	member.wait()
	member.awaitLog("has already been bootstrapped")
	must(0, os.RemoveAll(member.dataDir))
	must(0, os.Rename(c.path("aside"), member.dataDir))
	member.start(true)
	member.awaitReady()

	eventually("the removal", func() error {
		_, err := c.connect(first).MemberRemove(soon(), id)
		return err
	})
	member.wait()
	member.awaitLog("permanently removed")
	c.members = c.others(member)
	c.agree()
}

// retreat replaces two members by Tenure, and then removes each and adds a new etcd member in its
// place. It needs three members.
func retreat(c *Cluster) {
	c.begin()
	load, leader := c.startLoad(10), c.leader()
	replaced := c.others(leader)
	for _, member := range replaced {
		member.replace(true)
	}
	for _, member := range replaced {
		id := must(c.connect(member).Get(soon(), "ready")).Header.MemberId
		member.stop(syscall.SIGTERM)
		said, _ := exec.Command(*tenureBinary, "migrate", "export", member.dataDir, "--output", c.path("early")).CombinedOutput()
		check(strings.Contains(string(said), "has not switched"), "an export before the switch: %s", said)
		eventually("the removal", func() error {
			_, err := c.connect(leader).MemberRemove(soon(), id)
			return err
		})
		c.members = c.others(member)
		added, _ := c.join(leader, false, false)
		added.awaitReady()
	}
	load.client.SetEndpoints(leader.client)
	load.finish()
	c.agree()
}

// longestLog kills etcd's leader when only a Tenure member has its last entries, and checks that
// they are not lost. It needs three members.
func longestLog(c *Cluster) {
	c.begin()
	leader := c.leader()
	follower, behind := c.others(leader)[0], c.others(leader)[1]
	follower.replace(true)
	behind.stop(syscall.SIGKILL)
	client := c.connect(follower)
	for number := range 10 {
		must(client.Put(soon(), "key", fmt.Sprint(number)))
	}
	leader.stop(syscall.SIGKILL)
	behind.start(false)
	behind.awaitReady()
	check(string(must(c.connect(behind).Get(soon(), "key")).Kvs[0].Value) == "9", "a write is lost")
	check(!follower.hasSwitched(), "it has switched without a majority")

	// An etcd that returns after the switch causes a log message. It takes no part in the
	// cluster, but keeps running and can still be replaced.
	behind.stop(syscall.SIGKILL)
	leader.start(true)
	leader.awaitReady()
	must(client.Put(soon(), "key", "after the switch"))
	behind.start(false)
	follower.awaitLog("can no longer participate")
	check(behind.isRunning(), "etcd takes itself for removed")
	behind.stop(syscall.SIGKILL)
	behind.start(true)
	behind.awaitReady()
	c.agree()
}

// kills migrates the members while it kills them at random times. It never waits for a member to be
// ready, so members are killed in every step of the migration, and the cluster often has no quorum.
func kills(c *Cluster) {
	if c.random.IntN(2) == 0 {
		c.snapshotOften()
	}
	c.begin()
	load := c.startLoad(120)
	nap := func(most time.Duration) { time.Sleep(time.Duration(c.random.Int64N(int64(most)))) }
	for _, member := range c.shuffled() {
		member.signal([]syscall.Signal{syscall.SIGTERM, syscall.SIGKILL}[c.random.IntN(2)])
		nap(time.Second)
		member.stop(syscall.SIGKILL)
		member.start(true)
		for range c.random.IntN(3) {
			nap([]time.Duration{100 * time.Millisecond, 2 * time.Second}[c.random.IntN(2)])
			victim := []*Member{member, c.shuffled()[0]}[c.random.IntN(2)]
			check(victim.isRunning(), "%s has exited", victim.name)
			victim.stop(syscall.SIGKILL)
			nap(500 * time.Millisecond)
			victim.start(victim.isTenure)
		}
		nap(2 * time.Second)
	}
	for _, member := range c.members {
		member.awaitReady()
	}
	load.finish()
	c.agree()
}
