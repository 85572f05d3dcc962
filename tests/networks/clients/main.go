// Clients sends five puts and five linearizable reads a second to the given endpoints in turn, with
// etcd's Go client, and holds leases of 5 s at each, and optionally ZooKeeper sessions of 6 s. It
// prints the results as NAME=VALUE pairs. Endpoints that are joined by commas share one client.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

const (
	ttlSeconds = 5
	interval   = 200 * time.Millisecond
	timeout    = 3 * time.Second
)

// The outcomes of one kind of request.
type tally struct {
	sync.Mutex
	sent, succeeded int
	longest         time.Duration
	// The send times of the first and the last request that failed.
	firstFailure, lastFailure time.Time
}

func (t *tally) run(request func(context.Context) error) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	err := request(ctx)
	t.Lock()
	defer t.Unlock()
	t.sent++
	t.longest = max(t.longest, time.Since(began))
	if err == nil {
		t.succeeded++
		return
	}
	if t.firstFailure.IsZero() || began.Before(t.firstFailure) {
		t.firstFailure = began
	}
	if began.After(t.lastFailure) {
		t.lastFailure = began
	}
}

func (t *tally) print(name string) {
	fmt.Printf("%[1]s_percent=%[2]d %[1]s_longest_ms=%[3]d %[1]s_outage_ms=%[4]d ", name, 100*t.succeeded/t.sent,
		t.longest.Milliseconds(), t.lastFailure.Sub(t.firstFailure).Milliseconds())
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// holdKey puts a key with a lease, and goes on renewing that however late the responses are.
func holdKey(client *clientv3.Client, key string) {
	lease := must(client.Grant(context.Background(), ttlSeconds)).ID
	must(client.Put(context.Background(), key, "", clientv3.WithLease(lease)))
	go func() {
		for range time.Tick(interval) {
			client.KeepAliveOnce(context.Background(), lease)
		}
	}()
}

// holdZnode creates an ephemeral znode at the endpoint's host, and counts the lost connections.
func holdZnode(endpoint string, disconnections *atomic.Int32) {
	host, _, _ := strings.Cut(endpoint, ":")
	count := zk.WithEventCallback(func(event zk.Event) {
		if event.State == zk.StateDisconnected {
			disconnections.Add(1)
		}
	})
	connection, _, err := zk.Connect([]string{host}, 6*time.Second, zk.WithLogInfo(false), count)
	must(must(connection, err).Create("/"+host, nil, zk.FlagEphemeral, zk.WorldACL(zk.PermAll)))
}

func main() {
	duration := flag.Duration("for", 30*time.Second, "the duration of the load")
	valueBytes := flag.Int("bytes", 16000, "the size of each value")
	largeBytes := flag.Int("large", 0, "the size of one more value, which is put at the first endpoint")
	zooKeeper := flag.Bool("zookeeper", false, "also hold a ZooKeeper session at each host")
	requireLeader := flag.Bool("require-leader", false, "send the puts with WithRequireLeader")
	flag.Parse()
	background := context.Background()

	var clients []*clientv3.Client
	var sessions []*concurrency.Session
	var disconnections atomic.Int32
	for _, endpoint := range flag.Args() {
		config := clientv3.Config{Endpoints: strings.Split(endpoint, ","), Logger: zap.NewNop()}
		client := must(clientv3.New(config))
		clients = append(clients, client)
		sessions = append(sessions, must(concurrency.NewSession(client, concurrency.WithTTL(ttlSeconds))))
		holdKey(client, "leased/"+endpoint)
		if *zooKeeper {
			holdZnode(endpoint, &disconnections)
		}
	}
	go clients[0].Put(background, "large", strings.Repeat("x", *largeBytes))

	var puts, reads tally
	var requests sync.WaitGroup
	for number := range int(*duration / interval) {
		client := clients[number%len(clients)]
		put := func(ctx context.Context) error {
			if *requireLeader {
				ctx = clientv3.WithRequireLeader(ctx)
			}
			_, err := client.Put(ctx, "value", strings.Repeat("x", *valueBytes))
			return err
		}
		read := func(ctx context.Context) error {
			_, err := client.Get(ctx, "other")
			return err
		}
		requests.Go(func() { puts.run(put) })
		requests.Go(func() { reads.run(read) })
		time.Sleep(interval)
	}
	requests.Wait()

	lostSessions := 0
	for _, session := range sessions {
		if session.Ctx().Err() != nil {
			lostSessions++
		}
	}
	kept := must(clients[0].Get(background, "leased/", clientv3.WithPrefix(), clientv3.WithSerializable())).Count
	puts.print("puts")
	reads.print("reads")
	if *zooKeeper {
		fmt.Printf("zookeeper_disconnections=%d ", disconnections.Load())
	}
	fmt.Printf("lost_sessions=%d lost_keys=%d\n", lostSessions, len(clients)-int(kept))
}
