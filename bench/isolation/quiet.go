package main

// This file has the quiet user, who should not notice any load.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

const (
	quietHost = "127.1.0.1"
	// An operation that takes longer counts as an error.
	patience = 5 * time.Second
	// The shortest lease and session that a member grants by default.
	lockTTL        = 2
	sessionTimeout = 4 * time.Second
	largeKey       = "/quiet/large"
	quietZnode     = "/quiet"
)

// An experience is what the quiet user has seen.
type experience struct {
	mutex sync.Mutex
	// The longest wait of each operation, in ms.
	Waits map[string]float64 `json:"waits"`
	// How often each error has occurred.
	Errors map[string]int `json:"errors"`
}

var seen = experience{Waits: map[string]float64{}, Errors: map[string]int{}}

func fail(name string, err error) {
	seen.mutex.Lock()
	defer seen.mutex.Unlock()
	seen.Errors[fmt.Sprintf("%s: %v", name, err)]++
}

// A quiet is the quiet user's clients at one member.
type quiet struct {
	*etcd.Client
	role      string
	session   *concurrency.Session
	zookeeper *zk.Conn
	events    etcd.WatchChan
	held      *concurrency.Mutex
	renewals  pb.Lease_LeaseKeepAliveClient
}

// timed runs an operation, records its duration and its error, and returns whether it succeeded.
func (q *quiet) timed(name string, operation func(context.Context) error) bool {
	name += " at the " + q.role
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	began := time.Now()
	// ZooKeeper's client takes no context, so the operation may never return.
	result := make(chan error, 1)
	go func() { result <- operation(ctx) }()
	var err error
	select {
	case err = <-result:
	case <-time.After(patience):
		err = errors.New("no response")
	}
	if err != nil {
		fail(name, err)
	}
	seen.mutex.Lock()
	defer seen.mutex.Unlock()
	seen.Waits[name] = max(seen.Waits[name], milliseconds(time.Since(began)))
	return err == nil
}

// onlyOnce returns a dialer that records a second connection as an error. The clients would
// otherwise hide that a member has closed the first.
func onlyOnce(name string) dialer {
	var hasDialed atomic.Bool
	return func(ctx context.Context, address string) (net.Conn, error) {
		if hasDialed.Swap(true) {
			fail(name, errors.New("it was closed"))
		}
		return from(quietHost)(ctx, address)
	}
}

func newQuiet(m member, role string, idleWatches int) *quiet {
	config := etcd.Config{
		Endpoints:   []string{m.etcd},
		Logger:      zap.NewNop(),
		DialOptions: []grpc.DialOption{onlyOnce("connection to the " + role).option()},
	}
	if hasUsers {
		config.Username, config.Password = "quiet", password
	}
	ctx := context.Background()
	q := &quiet{Client: must(etcd.New(config)), role: role}
	must(q.Put(ctx, largeKey, string(randomBytes(300_000))))
	q.events = q.Watch(ctx, q.key("watched"), etcd.WithCreatedNotify())
	<-q.events
	if idleWatches > 0 {
		idle := single(q.key("idle")).watch(0)
		stream := must(openWatches(ctx, q.ActiveConnection(), idleWatches, idle))
		go func() { fail("idle watches at the "+role, errorOf(stream.Recv())) }()
	}
	q.renewals = must(pb.NewLeaseClient(q.ActiveConnection()).LeaseKeepAlive(ctx))

	q.session = must(concurrency.NewSession(q.Client, concurrency.WithTTL(lockTTL)))
	q.held = concurrency.NewMutex(q.session, q.key("held"))
	check(q.held.Lock(ctx))

	dial := onlyOnce("ZooKeeper connection to the " + role)
	q.zookeeper = dial.session(m, sessionTimeout, "quiet:"+password)
	acl := zk.WorldACL(zk.PermAll)
	if hasUsers {
		acl = zk.DigestACL(zk.PermAll, "quiet", password)
	}
	if _, err := q.zookeeper.Create(quietZnode, nil, 0, acl); err != zk.ErrNodeExists {
		check(err)
	}
	must(q.zookeeper.Create(q.ephemeral(), nil, zk.FlagEphemeral, acl))
	return q
}

func (q *quiet) key(name string) string { return "/quiet/" + q.role + "/" + name }

func (q *quiet) ephemeral() string { return quietZnode + "/" + q.role }

// putAndWatch puts a key. The delay of its event counts from the response.
func (q *quiet) putAndWatch() {
	var response *etcd.PutResponse
	succeeded := q.timed("put", func(ctx context.Context) (err error) {
		response, err = q.Put(ctx, q.key("watched"), strings.Repeat("v", 100))
		return err
	})
	if !succeeded {
		return
	}
	q.timed("event", func(ctx context.Context) error {
		for {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case batch := <-q.events:
				if len(batch.Events) == 0 {
					return errors.Join(errors.New("the watch has ended"), batch.Err())
				}
				if batch.Events[len(batch.Events)-1].Kv.ModRevision >= response.Header.Revision {
					return nil
				}
			}
		}
	})
}

func (q *quiet) get() {
	q.timed("get", func(ctx context.Context) error {
		response, err := q.Get(ctx, q.held.Key())
		if err == nil && len(response.Kvs) == 0 {
			return errors.New("the lock is lost")
		}
		return err
	})
}

func (q *quiet) getLarge() {
	q.timed("large get", func(ctx context.Context) error { return errorOf(q.Get(ctx, largeKey)) })
}

func (q *quiet) grant() {
	q.timed("grant", func(ctx context.Context) error { return errorOf(q.Grant(ctx, 60)) })
}

// renew uses one stream for all renewals, because the library logs in again for each new stream.
func (q *quiet) renew() {
	if q.renewals == nil {
		return
	}
	stream := q.renewals
	succeeded := q.timed("renewal", func(context.Context) error {
		request := &pb.LeaseKeepAliveRequest{ID: int64(q.session.Lease())}
		if err := stream.Send(request); err != nil {
			return err
		}
		response, err := stream.Recv()
		if err == nil && response.TTL <= 0 {
			return errors.New("the lease is lost")
		}
		return err
	})
	if !succeeded {
		q.renewals = nil
	}
}

// handOver takes a lock, and releases it when `next` waits for it.
func (q *quiet) handOver(next *quiet) {
	name := q.key("passed")
	first, second := concurrency.NewMutex(q.session, name), concurrency.NewMutex(next.session, name)
	if !q.timed("lock", first.Lock) {
		return
	}
	waiting, cancel := context.WithCancel(context.Background())
	defer cancel()
	acquired := make(chan error, 1)
	go func() { acquired <- second.Lock(waiting) }()
	hasQueued := false
	countContenders := func(ctx context.Context) error {
		response, err := q.Get(ctx, name, etcd.WithPrefix(), etcd.WithCountOnly())
		hasQueued = err == nil && response.Count == 2
		return err
	}
	for began := time.Now(); q.timed("get", countContenders) && !hasQueued; {
		if len(acquired) > 0 || time.Since(began) > patience {
			break
		}
		time.Sleep(5 * time.Millisecond)
	}
	handedOver := func(context.Context) error { return <-acquired }
	if q.timed("unlock", first.Unlock) && next.timed("lock handover", handedOver) {
		next.timed("unlock", second.Unlock)
	}
}

func (q *quiet) useZnode() {
	// Both fail if the session has expired, since the znode is ephemeral.
	q.timed("setData", func(context.Context) error {
		return errorOf(q.zookeeper.Set(q.ephemeral(), []byte("value"), -1))
	})
	q.timed("getData", func(context.Context) error {
		_, _, err := q.zookeeper.Get(q.ephemeral())
		return err
	})
}

func runQuiet(idleWatches int) *experience {
	var both [2]*quiet
	concurrently(2, func(index int) {
		both[index] = newQuiet(members[index], []string{"leader", "follower"}[index], idleWatches)
	})
	awaitStart()
	var isOver atomic.Bool
	var group sync.WaitGroup
	every := func(interval time.Duration, operation func()) {
		group.Go(func() {
			// The last round begins after the load, so that it waits for what the load has left.
			for isLast := false; !isLast; time.Sleep(interval) {
				began := time.Now()
				isLast = isOver.Load()
				operation()
				if isLast || isOver.Load() && time.Since(began) >= patience {
					return
				}
			}
		})
	}
	for index, q := range both {
		every(25*time.Millisecond, q.putAndWatch)
		every(25*time.Millisecond, q.get)
		every(100*time.Millisecond, q.grant)
		every(100*time.Millisecond, q.useZnode)
		every(200*time.Millisecond, q.getLarge)
		every(200*time.Millisecond, q.renew)
		every(200*time.Millisecond, func() { q.handOver(both[1-index]) })
	}
	must(io.Copy(io.Discard, input))
	isOver.Store(true)
	group.Wait()
	// The mutex stays locked, because the clients still run while the result is printed.
	seen.mutex.Lock()
	return &seen
}
