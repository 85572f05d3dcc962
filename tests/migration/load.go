package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// A Load is a background workload: it writes new keys, watches them, and holds a lock with a lease.
type Load struct {
	cluster *Cluster
	client  *etcd.Client
	session *concurrency.Session
	lock    *concurrency.Mutex
	stop    context.CancelFunc
	writers sync.WaitGroup

	sync.Mutex
	acknowledged map[string]int64
	watched      []string
	watchError   error
	lastWrite    time.Time
	longestPause time.Duration
}

func (c *Cluster) startLoad(leaseSeconds int) *Load {
	ctx, stop := context.WithCancel(context.Background())
	l := &Load{cluster: c, client: c.connect(), stop: stop, acknowledged: map[string]int64{}, lastWrite: time.Now()}
	l.session = must(concurrency.NewSession(l.client, concurrency.WithTTL(leaseSeconds)))
	l.lock = concurrency.NewMutex(l.session, "lock")
	must(0, l.lock.Lock(soon()))
	go l.watch(l.lock.Header().Revision)
	for number := range 2 {
		l.writers.Go(func() { l.write(ctx, number) })
	}
	return l
}

// write puts new keys until ctx is done. It never retries a key, so a key with a version above 1
// shows that a request was executed twice.
func (l *Load) write(ctx context.Context, writer int) {
	for number := 0; ctx.Err() == nil; number++ {
		key := fmt.Sprintf("load/%d/%d", writer, number)
		if response, err := l.client.Put(within(500*time.Millisecond), key, key); err == nil {
			l.Lock()
			l.acknowledged[key] = response.Header.Revision
			l.longestPause, l.lastWrite = max(l.longestPause, time.Since(l.lastWrite)), time.Now()
			l.Unlock()
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// watch records the events after revision. If the watch ends, such as when a member does not know
// its token, it starts a new one, as applications must with etcd too.
func (l *Load) watch(revision int64) {
	for l.client.Ctx().Err() == nil {
		ctx, cancel := context.WithCancel(context.Background())
		for response := range l.client.Watch(ctx, "load/", etcd.WithPrefix(), etcd.WithRev(revision+1)) {
			l.Lock()
			if err := response.Err(); err != nil && !l.cluster.hasUsers {
				l.watchError = err
			}
			for _, event := range response.Events {
				revision = event.Kv.ModRevision
				l.watched = append(l.watched, fmt.Sprint(string(event.Kv.Key), "@", revision))
			}
			l.Unlock()
		}
		cancel()
		time.Sleep(100 * time.Millisecond)
	}
}

// awaitWrites waits until count more writes are acknowledged.
func (l *Load) awaitWrites(count int) {
	written := func() int {
		l.Lock()
		defer l.Unlock()
		return len(l.acknowledged)
	}
	goal := written() + count
	eventually("writes succeed", func() error {
		if written() < goal {
			return errors.New("too few do")
		}
		return nil
	})
}

// takePause returns the longest interval between two acknowledged writes since the last call.
func (l *Load) takePause() time.Duration {
	l.Lock()
	defer l.Unlock()
	pause := l.longestPause
	l.longestPause = 0
	return pause.Round(time.Millisecond)
}

// finish stops the writers. It checks that no write was lost or repeated, that the watch has seen
// every write, and that the lock was never lost.
func (l *Load) finish() {
	l.awaitWrites(20)
	l.stop()
	l.writers.Wait()
	must(l.client.Put(soon(), "load/end", ""))
	var stored []string
	for _, pair := range must(l.client.Get(soon(), "load/", etcd.WithPrefix(), etcd.WithSort(etcd.SortByModRevision, etcd.SortAscend))).Kvs {
		key := string(pair.Key)
		revision, isAcknowledged := l.acknowledged[key]
		check(pair.Version == 1, "%s was written %d times", key, pair.Version)
		check(!isAcknowledged || revision == pair.ModRevision, "%s has moved from revision %d to %d", key, revision, pair.ModRevision)
		delete(l.acknowledged, key)
		stored = append(stored, fmt.Sprint(key, "@", pair.ModRevision))
	}
	check(len(l.acknowledged) == 0, "acknowledged writes are lost: %v", l.acknowledged)
	eventually("the watch has each write once", func() error {
		l.Lock()
		defer l.Unlock()
		check(l.watchError == nil, "the watch has failed: %v", l.watchError)
		if len(l.watched) < len(stored) || !slices.Equal(l.watched[:len(stored)], stored) {
			return fmt.Errorf("it has %d of %d, or others", len(l.watched), len(stored))
		}
		return nil
	})
	check(must(l.client.Txn(soon()).If(l.lock.IsOwner()).Commit()).Succeeded, "the lock is lost")
	select {
	case <-l.session.Done():
		check(false, "the session has ended")
	default:
	}
}

// mix sends count random requests of every kind, many of which are rejected. Compactions are
// included only if compacts is set.
func (c *Cluster) mix(count int, compacts bool) {
	var roots, anns []*etcd.Client
	var running []*Member
	root := c.connect()
	root.UserAdd(soon(), "ann", "ann")
	root.RoleAdd(soon(), "role0")
	root.UserGrantRole(soon(), "ann", "role0")
	root.RoleRevokePermission(soon(), "role0", "k0", "k5")
	root.RoleGrantPermission(soon(), "role0", "k0", "k5", etcd.PermissionType(authpb.Permission_READWRITE))
	for _, member := range c.members {
		if member.isRunning() {
			roots, anns = append(roots, c.connect(member)), append(anns, c.connectAs("ann", member))
			running = append(running, member)
		}
	}
	for range count {
		clients, isRestricted := roots, c.random.IntN(3) == 0 && !c.isOld()
		if isRestricted {
			clients = anns
		}
		at := c.random.IntN(len(clients))
		// Before 3.7, etcd's members may diverge from each other if a restricted user's read fails,
		// and then no state is the right one. Such reads are left out where that could happen.
		etcds := len(slices.DeleteFunc(slices.Clone(c.members), func(member *Member) bool { return member.isTenure }))
		reads := !isRestricted || running[at].isTenure || c.version >= "3.7" || etcds == 1
		err := c.randomRequest(clients[at], compacts, reads)
		check(!errors.Is(err, context.DeadlineExceeded), "a request has timed out")
	}
}

func (c *Cluster) randomRequest(client *etcd.Client, compacts, reads bool) (err error) {
	random := c.random
	name := func(prefix string, count int) string { return fmt.Sprint(prefix, random.IntN(count)) }
	lease := func() etcd.LeaseID { return etcd.LeaseID(1 + random.IntN(4)) }
	// Whether etcd permits a range that ends before it begins depends on the user's other
	// permissions, so the restricted user sends such ranges only in unusual runs.
	until := func(key string) etcd.OpOption {
		if client.Username == "ann" && !c.isUnusual {
			return etcd.WithRange(max(key, name("k", 10)))
		}
		return etcd.WithRange(name("k", 10))
	}
	var operation func(depth int) etcd.Op
	operation = func(depth int) etcd.Op {
		key := name("k", 10)
		switch random.IntN(9 + min(depth, 4)) {
		case 0, 1:
			return etcd.OpPut(key, name("v", 100), etcd.WithPrevKV())
		case 2:
			return etcd.OpPut(key, strings.Repeat(name("large", 100), 1500))
		case 3:
			return etcd.OpPut(key, "leased", etcd.WithLease(lease()))
		case 4:
			return etcd.OpPut(key, "", etcd.WithIgnoreValue())
		case 5:
			return etcd.OpPut(key, "kept", etcd.WithIgnoreLease())
		case 6:
			return etcd.OpDelete(key)
		case 7:
			return etcd.OpDelete(key, until(key), etcd.WithPrevKV())
		case 8:
			if !reads {
				return etcd.OpDelete(key)
			}
			return etcd.OpGet(key, until(key))
		}
		comparison := etcd.Compare(etcd.Version(key), []string{"=", ">", "<"}[random.IntN(3)], random.IntN(3))
		return etcd.OpTxn([]etcd.Cmp{comparison}, []etcd.Op{operation(depth / 4), operation(0)}, []etcd.Op{operation(0)})
	}
	ctx, user, role := soon(), name("user", 2), name("role", 2)
	switch random.IntN(32) {
	case 0, 1:
		_, err = etcd.RetryLeaseClient(client).LeaseGrant(ctx, grant(lease()))
	case 2:
		_, err = client.Revoke(ctx, lease())
	case 3:
		if response, _ := client.Get(ctx, "k0"); response != nil && compacts {
			// Avoid revision 0: after a compaction there, etcd's HashKV of the latest revision
			// returns the hash of that compaction.
			_, err = client.Compact(ctx, max(1, response.Header.Revision-2+random.Int64N(4)))
		}
	case 4:
		_, err = client.UserAdd(ctx, user, name("password", 9))
	case 5:
		_, err = client.UserChangePassword(ctx, user, name("password", 9))
	case 6:
		_, err = client.UserDelete(ctx, user)
	case 7:
		_, err = client.RoleAdd(ctx, role)
	case 8:
		_, err = client.UserGrantRole(ctx, []string{user, "ann"}[random.IntN(2)], role)
	case 9:
		_, err = client.UserRevokeRole(ctx, user, role)
	case 10, 11:
		// etcd may reorder a role's permissions if there are more than twelve, and the effect of a
		// grant may depend on the order. Stay below that number, except in unusual runs.
		if response, _ := client.RoleGet(ctx, role); response != nil && len(response.Perm) >= 11 && !c.isUnusual {
			_, err = client.RoleRevokePermission(ctx, role, string(response.Perm[0].Key), string(response.Perm[0].RangeEnd))
			break
		}
		_, err = client.RoleGrantPermission(ctx, role, name("k", 4), []string{"", "k5", "k9"}[random.IntN(3)], etcd.PermissionType(random.IntN(4)))
	case 12:
		_, err = client.RoleRevokePermission(ctx, role, name("k", 4), "k5")
	case 13:
		_, err = client.RoleDelete(ctx, "role1")
	case 14:
		depth := 1 + random.IntN(128)
		if c.isUnusual && random.IntN(4) == 0 {
			depth *= 3
		}
		_, err = client.Do(ctx, nested(depth, name("k", 10)))
	case 15:
		for count := random.IntN(16); c.isUnusual && count > 0; count-- {
			_, err = client.RoleGrantPermission(ctx, role, name("k", 4), name("k", 10), etcd.PermissionType(random.IntN(3)))
		}
	default:
		_, err = client.Do(ctx, operation(4))
	}
	return err
}
