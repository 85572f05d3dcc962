// What the clients keep open during the whole run: sessions, idle watches, and waits for locks.

package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

const (
	sessionTTL = 10
	// The leases of waiters outlast the run, so that a lost session is not also an ended wait.
	waiterTTL  = 3600
	watchedKey = "/watched"
	// The prefix of the keys that hold the locks for which the clients wait.
	blockedPrefix = "/blocked/"
	// After the run, the limit for a write to succeed, and then for its effects to arrive. A
	// member that is merely late, after TCP's backoff or with a backlog, has not ended a watch.
	checkTimeout = time.Minute
)

// The result of a watch or a wait, which should succeed only after the run.
type outcome struct {
	name string
	done chan struct{}
	err  error
}

var runHasEnded atomic.Bool

func begin(name string, wait func() error) *outcome {
	o := &outcome{name: name, done: make(chan struct{})}
	go func() {
		defer close(o.done)
		if o.err = wait(); o.err == nil && !runHasEnded.Load() {
			log.Fatalf("%s has succeeded before its cause", name)
		}
		if o.err != nil {
			log.Printf("%s has ended: %v", name, o.err)
		}
	}()
	return o
}

func countFailures(outcomes []*outcome) (count int) {
	for _, o := range outcomes {
		select {
		case <-o.done:
			if o.err != nil {
				count++
			}
		default:
			log.Printf("%s is silent", o.name)
			count++
		}
	}
	return count
}

// A session that holds a lock, for which a rival waits.
type holder struct {
	key string
	// When Session.Done() fired, and when the rival got the lock.
	doneAt, replacedAt atomic.Pointer[time.Time]
	hasExpired         atomic.Bool
}

func hold(name string, client *clientv3.Client, rival *concurrency.Session) *holder {
	session := must(concurrency.NewSession(client, concurrency.WithTTL(sessionTTL)))
	mutex := concurrency.NewMutex(session, "/held/"+name)
	must(0, mutex.Lock(background))
	h := &holder{key: mutex.Key()}
	go func() {
		<-session.Done()
		h.doneAt.Store(new(time.Now()))
		log.Printf("the session of %s is done", name)
	}()
	go func() {
		// The rival persists, so that an ended wait does not hide an overlap.
		for concurrency.NewMutex(rival, "/held/"+name).Lock(background) != nil {
			time.Sleep(time.Second)
		}
		h.replacedAt.Store(new(time.Now()))
		log.Printf("the rival of %s has the lock", name)
	}()
	return h
}

func (h *holder) isLost() bool {
	return h.doneAt.Load() != nil || h.replacedAt.Load() != nil || h.hasExpired.Load()
}

// overlap returns the time for which both the holder and its rival believed that they had the lock.
func (h *holder) overlap() time.Duration {
	replacedAt, doneAt := h.replacedAt.Load(), h.doneAt.Load()
	if replacedAt == nil {
		return 0
	}
	if doneAt == nil {
		return time.Since(*replacedAt)
	}
	return max(0, doneAt.Sub(*replacedAt))
}

func watch(name string, client *clientv3.Client) *outcome {
	responses := client.Watch(background, watchedKey, clientv3.WithCreatedNotify())
	<-responses
	return begin("the watch of "+name, func() error {
		for response := range responses {
			if response.Err() != nil || len(response.Events) > 0 {
				return response.Err()
			}
		}
		return errors.New("the channel is closed")
	})
}

// waitForLocks begins one wait in concurrency.Mutex, and one in the Lock call.
func waitForLocks(name string, session *concurrency.Session) []*outcome {
	client := session.Client()
	mutex, call := blockedPrefix+name+"/mutex", blockedPrefix+name+"/call"
	// The oldest key under a lock's name holds it.
	must(client.Put(background, mutex+"/holder", ""))
	must(client.Put(background, call+"/holder", ""))
	return []*outcome{
		begin("the Mutex of "+name, func() error {
			return concurrency.NewMutex(session, mutex).Lock(background)
		}),
		begin("the Lock call of "+name, func() error {
			request := &v3lockpb.LockRequest{Name: []byte(call), Lease: int64(session.Lease())}
			_, err := v3lockpb.NewLockClient(client.ActiveConnection()).Lock(background, request)
			return err
		}),
	}
}

func (g *group) clientName(index int) string {
	return fmt.Sprintf("%s-%d", g.name, index+1)
}

// openStreams opens everything, and then compacts the revisions at which it did so. `members` has
// a client for each member.
func openStreams(groups []*group, members []*clientv3.Client) {
	sessions := map[*clientv3.Client]*concurrency.Session{}
	for _, g := range groups {
		for _, client := range g.clients {
			sessions[client] = must(concurrency.NewSession(client, concurrency.WithTTL(waiterTTL)))
		}
	}
	var clients int64
	for _, g := range groups {
		for i, client := range g.clients {
			// A rival at the holder's own member would share its fault, and learn nothing early.
			rival := sessions[members[(i+1)%len(members)]]
			g.holders = append(g.holders, hold(g.clientName(i), client, rival))
			g.watches = append(g.watches, watch(g.clientName(i), client))
			g.waits = append(g.waits, waitForLocks(g.clientName(i), sessions[client])...)
			clients++
		}
	}
	// Each client has three locks, with a holder and a waiter each.
	client := members[0]
	prefix, countOnly := clientv3.WithPrefix(), clientv3.WithCountOnly()
	for must(client.Get(background, "/", prefix, countOnly)).Count < 6*clients {
		time.Sleep(100 * time.Millisecond)
	}
	// A waiter creates its watch only after its key, and nothing shows when it has.
	time.Sleep(500 * time.Millisecond)
	for range 3 {
		must(client.Put(background, "/read", "value"))
	}
	must(client.Compact(background, must(client.Get(background, "/read")).Header.Revision))
}

// checkStreams writes the watched key and releases the locks, and waits for the effects.
func checkStreams(groups []*group, members []*clientv3.Client) {
	runHasEnded.Store(true)
	operations := []clientv3.Op{
		clientv3.OpGet("/held/", clientv3.WithPrefix()),
		clientv3.OpPut(watchedKey, "event"),
		clientv3.OpGet("/large", clientv3.WithCountOnly()),
	}
	var outcomes []*outcome
	for _, g := range groups {
		outcomes = append(append(outcomes, g.watches...), g.waits...)
		for i := range g.clients {
			name := blockedPrefix + g.clientName(i)
			operations = append(operations,
				clientv3.OpDelete(name+"/mutex/holder"), clientv3.OpDelete(name+"/call/holder"))
		}
	}
	if response := commitAnywhere(members, operations); response != nil {
		markExpired(groups, (*clientv3.GetResponse)(response.Responses[0].GetResponseRange()))
		log.Printf("large puts in the store: %d", response.Responses[2].GetResponseRange().Count)
	}
	ctx, cancel := context.WithTimeout(background, checkTimeout)
	defer cancel()
	for _, o := range outcomes {
		select {
		case <-o.done:
		case <-ctx.Done():
		}
	}
}

// commitAnywhere tries a transaction at each member in turn. It returns nil if the time is up.
func commitAnywhere(members []*clientv3.Client, operations []clientv3.Op) *clientv3.TxnResponse {
	for turn, began := 0, time.Now(); time.Since(began) < checkTimeout; turn++ {
		ctx, cancel := context.WithTimeout(background, requestTimeout)
		response, err := members[turn%len(members)].Txn(ctx).Then(operations...).Commit()
		cancel()
		if err == nil {
			return response
		}
		log.Print("the write after the run has failed: ", err)
		time.Sleep(200 * time.Millisecond)
	}
	return nil
}

// markExpired finds the sessions whose leases have expired without any client's noticing yet.
func markExpired(groups []*group, held *clientv3.GetResponse) {
	exists := map[string]bool{}
	for _, kv := range held.Kvs {
		exists[string(kv.Key)] = true
	}
	for _, g := range groups {
		for _, h := range g.holders {
			h.hasExpired.Store(!exists[h.key])
		}
	}
}
