// This program tests etcd's Go client, go.etcd.io/etcd/client/v3 with its concurrency package,
// against a cluster whose leader is killed repeatedly. tests/clients/driver.py runs it.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	writers = 8
	// rounds is the number of writes per writer, and of lock acquisitions per contender, before
	// the leader is killed and again afterwards.
	rounds = 100
	ttl    = 5
)

var (
	ctx       = context.Background()
	endpoints []string
	client    *clientv3.Client
	answers   = bufio.NewScanner(os.Stdin)
)

func main() {
	log.SetFlags(0)
	endpoints = strings.Split(os.Args[1], ",")
	client = connect(endpoints...)
	if os.Getenv("SUITE_EXPIRY") != "" {
		checkExpiry()
		return
	}
	if os.Getenv("CUT_OFF") != "" {
		checkCutOff()
		return
	}
	checkKeys()
	changes := checkWatches()
	checkLeases()
	turns := checkLock()
	checkElection()
	fmt.Printf("keys, %d changes seen by %d watchers, leases, a lock held %d times, an election: passed\n",
		changes, len(endpoints)+1, turns)
}

func connect(endpoints ...string) *clientv3.Client {
	config := clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()}
	if ca := os.Getenv("SUITE_CA"); ca != "" {
		pem, err := os.ReadFile(ca)
		check(err)
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(pem)
		config.TLS = &tls.Config{RootCAs: roots}
		config.Username, config.Password = os.Getenv("SUITE_USER"), os.Getenv("SUITE_PASSWORD")
	}
	client, err := clientv3.New(config)
	check(err)
	return client
}

func check(err error) {
	if err != nil {
		log.Panicf("unexpected error: %v", err)
	}
}

func expect(holds bool, format string, arguments ...any) {
	if !holds {
		log.Panicf(format, arguments...)
	}
}

// killLeader has the driver kill and restart the leader, and waits until that is done.
// The restarted member may not serve requests yet.
func killLeader() {
	fmt.Println("kill")
	expect(answers.Scan() && answers.Text() == "killed", "no leader was killed: %v", answers.Err())
}

// retry repeats an operation until it succeeds, and panics on an error that a killed leader does
// not explain. The operation must be safe to repeat.
func retry(operation func() error) {
	for {
		err := operation()
		if err == nil {
			return
		}
		var known rpctypes.EtcdError
		code := status.Code(err)
		if errors.As(err, &known) {
			code = known.Code()
		}
		expect(code == codes.Unavailable, "an error that a killed leader does not explain: %v", err)
		time.Sleep(10 * time.Millisecond)
	}
}

func checkKeys() {
	first, err := client.Put(ctx, "keys/a", "1")
	check(err)
	second, err := client.Put(ctx, "keys/a", "2", clientv3.WithPrevKV())
	check(err)
	expect(string(second.PrevKv.Value) == "1" && second.Header.Revision == first.Header.Revision+1, "put: %v", second)

	txn, err := client.Txn(ctx).
		If(clientv3.Compare(clientv3.Value("keys/a"), "=", "2"), clientv3.Compare(clientv3.Version("keys/b"), "=", 0)).
		Then(clientv3.OpPut("keys/b", "3"), clientv3.OpGet("keys/", clientv3.WithPrefix())).
		Else(clientv3.OpGet("keys/a")).
		Commit()
	check(err)
	expect(txn.Succeeded && txn.Responses[1].GetResponseRange().Count == 2, "txn: %v", txn)

	descending := clientv3.WithSort(clientv3.SortByKey, clientv3.SortDescend)
	all, err := client.Get(ctx, "keys/", clientv3.WithPrefix(), descending)
	check(err)
	expect(len(all.Kvs) == 2 && string(all.Kvs[0].Key) == "keys/b" && string(all.Kvs[1].Value) == "2", "get: %v", all)
	past, err := client.Get(ctx, "keys/a", clientv3.WithRev(first.Header.Revision))
	check(err)
	expect(string(past.Kvs[0].Value) == "1", "get of a past revision: %v", past)

	deleted, err := client.Delete(ctx, "keys/", clientv3.WithPrefix())
	check(err)
	expect(deleted.Deleted == 2, "delete: %v", deleted)
	none, err := client.Get(ctx, "keys/a")
	check(err)
	expect(none.Count == 0, "get of a deleted key: %v", none)
}

// checkWatches checks that watchers see every change exactly once and in order while the leader is
// killed. There is one watcher per member, and one that may use any member. It returns the number
// of changes.
func checkWatches() int {
	var watchers, writing sync.WaitGroup
	var written [writers]int
	for _, watcher := range append(clientsOfOneMember(), client) {
		changes := watcher.Watch(ctx, "watch/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
		expect((<-changes).Created, "a watch was not created")
		watchers.Go(func() {
			seen := watchToEnd(changes)
			expect(seen == written, "seen: %v, written: %v", seen, written)
		})
	}

	var killed atomic.Bool
	for writer := range writers {
		writing.Go(func() {
			for after := 0; after < rounds; written[writer]++ {
				writeOnce(fmt.Sprintf("watch/%d/%d", writer, written[writer]))
				if killed.Load() {
					after++
				}
				if writer == 0 && written[0] == rounds {
					writing.Go(func() {
						killLeader()
						killed.Store(true)
					})
				}
			}
		})
	}
	writing.Wait()
	writeOnce("watch/end")
	watchers.Wait()

	total := 0
	for _, count := range written {
		total += count
	}
	return total
}

func clientsOfOneMember() (clients []*clientv3.Client) {
	for _, endpoint := range endpoints {
		clients = append(clients, connect(endpoint))
	}
	return clients
}

// writeOnce creates a key, with retries. The put is conditional, so a retry changes nothing if an
// earlier attempt was executed but its response was lost.
func writeOnce(key string) {
	retry(func() error {
		_, err := client.Txn(ctx).
			If(clientv3.Compare(clientv3.CreateRevision(key), "=", 0)).
			Then(clientv3.OpPut(key, "")).
			Commit()
		return err
	})
}

// watchToEnd reads events up to the key watch/end and checks their order. It returns the number of
// changes seen from each writer.
func watchToEnd(changes clientv3.WatchChan) (seen [writers]int) {
	revision := int64(0)
	for response := range changes {
		check(response.Err())
		for _, event := range response.Events {
			expect(event.Kv.ModRevision > revision, "revision %d after %d", event.Kv.ModRevision, revision)
			revision = event.Kv.ModRevision
			if string(event.Kv.Key) == "watch/end" {
				return seen
			}
			path := strings.Split(string(event.Kv.Key), "/")
			writer, err := strconv.Atoi(path[1])
			check(err)
			expect(path[2] == strconv.Itoa(seen[writer]), "%s came when %d was due", event.Kv.Key, seen[writer])
			seen[writer]++
		}
	}
	log.Panic("a watch ended")
	return seen
}

// checkLeases checks that, across a leader kill, a renewed lease survives and an unrenewed one
// expires, but not before its TTL. The renewed lease is the older one, so without its renewals it
// would expire first.
func checkLeases() {
	kept, err := client.Grant(ctx, ttl)
	check(err)
	began := time.Now()
	left, err := client.Grant(ctx, ttl)
	check(err)
	_, err = client.Put(ctx, "lease/kept", "", clientv3.WithLease(kept.ID))
	check(err)
	put, err := client.Put(ctx, "lease/left", "", clientv3.WithLease(left.ID))
	check(err)
	renewals, err := client.KeepAlive(ctx, kept.ID)
	check(err)
	expect((<-renewals).TTL == ttl, "a lease was not renewed")

	changes := client.Watch(ctx, "lease/", clientv3.WithPrefix(), clientv3.WithRev(put.Header.Revision+1))
	killLeader()
	change := <-changes
	check(change.Err())
	event := change.Events[0]
	expect(len(change.Events) == 1 && event.Type == clientv3.EventTypeDelete && string(event.Kv.Key) == "lease/left",
		"the first end of a lease: %v", change)
	expect(time.Since(began) >= ttl*time.Second, "a lease ended after %v", time.Since(began))
	retry(func() error {
		rest, err := client.TimeToLive(ctx, kept.ID, clientv3.WithAttachedKeys())
		expect(err != nil || rest.TTL > 0 && string(rest.Keys[0]) == "lease/kept", "the lease that was kept: %v", rest)
		return err
	})
	retry(func() error {
		_, err := client.Revoke(ctx, kept.ID)
		return err
	})
	event = (<-changes).Events[0]
	expect(string(event.Kv.Key) == "lease/kept", "the second end of a lease: %v", event)
}

func newSession() (session *concurrency.Session) {
	retry(func() (err error) {
		session, err = concurrency.NewSession(client, concurrency.WithTTL(ttl))
		return err
	})
	return session
}

// checkLock checks mutual exclusion between two contenders for a lock, one of which holds it while
// the cluster's leader is killed. It returns the number of acquisitions.
func checkLock() (turns int) {
	var contenders sync.WaitGroup
	var holders atomic.Int32
	for contender := range 2 {
		contenders.Go(func() {
			session := newSession()
			mutex := concurrency.NewMutex(session, "lock")
			for round := range 2 * rounds {
				retry(func() error { return mutex.Lock(ctx) })
				expect(holders.Add(1) == 1, "two hold the lock")
				turns++ // The lock guards this counter.
				if contender == 0 && round == rounds {
					killLeader()
				}
				holders.Add(-1)
				retry(func() error { return mutex.Unlock(ctx) })
			}
			check(session.Close())
		})
	}
	contenders.Wait()
	expect(turns == 4*rounds, "the lock was held %d times", turns)
	return turns
}

// checkElection checks an election whose winner stops renewing its session without resigning. The
// second candidate must take over then, and not earlier.
func checkElection() {
	first, second := newSession(), newSession()
	leader := concurrency.NewElection(first, "election")
	check(leader.Campaign(ctx, "first"))
	leaders := leader.Observe(ctx)
	expect(string((<-leaders).Kvs[0].Value) == "first", "the first leader is not seen")

	var ended atomic.Bool
	elected := make(chan struct{})
	go func() {
		retry(func() error { return concurrency.NewElection(second, "election").Campaign(ctx, "second") })
		expect(ended.Load(), "there are two leaders")
		close(elected)
	}()
	killLeader()
	retry(func() error { return leader.Proclaim(ctx, "still first") })
	expect(string((<-leaders).Kvs[0].Value) == "still first", "a proclamation is not seen")
	ended.Store(true)
	first.Orphan()
	<-elected
	expect(string((<-leaders).Kvs[0].Value) == "second", "the second leader is not seen")
	check(second.Close())
}

// checkExpiry checks that a watch and a lease survive each event that invalidates an auth token:
// its expiry, a restart of all members, and a change of the user's roles. In this mode, each call
// of killLeader triggers the next of these events.
func checkExpiry() {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(ttl))
	check(err)
	first, err := client.Put(ctx, "expiry/leased", "", clientv3.WithLease(session.Lease()))
	check(err)
	responses := client.Watch(ctx, "expiry/", clientv3.WithPrefix(), clientv3.WithRev(first.Header.Revision+1))
	for round := range 3 {
		killLeader()
		key := fmt.Sprint("expiry/", round)
		retry(func() error {
			_, err := client.Txn(ctx).If(clientv3.Compare(clientv3.Version(key), "=", 0)).Then(clientv3.OpPut(key, "")).Commit()
			return err
		})
		response := <-responses
		expect(len(response.Events) == 1 && string(response.Events[0].Kv.Key) == key, "%v: %v", response, response.Err())
	}
	time.Sleep((ttl + 1) * time.Second)
	leased, err := client.Get(ctx, "expiry/leased")
	check(err)
	expect(leased.Count == 1, "a lease that was kept alive has ended")
	fmt.Println("a watch and a lease through expiry, restarts and a new role: passed")
}

// checkCutOff checks that writes and a watch continue while each member in turn is cut off.
// No write may fail, and a session must survive.
func checkCutOff() {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(3*ttl))
	check(err)
	responses := client.Watch(ctx, "cut/", clientv3.WithPrefix())
	expectEvent := func(key string) {
		response := <-responses
		// A member tells each watch its revision before it ends the stream.
		for response.IsProgressNotify() {
			response = <-responses
		}
		expect(len(response.Events) == 1 && string(response.Events[0].Kv.Key) == key, "%v: %v", response, response.Err())
	}
	var longest time.Duration
	for number := range 150 {
		if number%50 == 0 {
			killLeader()
			expectEvent("cut/first")
		}
		key := fmt.Sprint("cut/", number)
		began := time.Now()
		_, err := client.Put(ctx, key, "")
		check(err)
		longest = max(longest, time.Since(began))
		expectEvent(key)
		time.Sleep(100 * time.Millisecond)
	}
	check(session.Ctx().Err())
	expect(longest < 3*time.Second, "a put took %v", longest)
	fmt.Printf("150 puts without an error, the longest of %d ms, a watch and a session: passed\n", longest.Milliseconds())
}
