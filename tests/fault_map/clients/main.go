// Clients is the load of the fault map. It uses etcd's Go client with its default settings:
//
//	clients [-bulk-writer ENDPOINT] ENDPOINT...
//
// The clients of the group "all" know all endpoints. The group "one" has a client for each member,
// which knows only that member. Together they send nine puts of 4 kB and nine linearizable reads a
// second, without waiting for responses. Each also has a session, a watch and waits for locks.
//
// The program prints "ready" when the load begins. Each line of its input causes one put of 1 MB.
// At the end of its input, it prints what each group has seen, as one line of JSON.
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	requestTimeout = 3 * time.Second
	// The interval between two puts of one group, and between two of its reads.
	interval = 2 * time.Second / 9
	// The balancer decides which member gets a stream. With this many clients, it is likely that
	// each member has some.
	clientsWithAllEndpoints = 6
)

var background = context.Background()

// The outcomes of one kind of request in one group.
type tally struct {
	sync.Mutex
	sent, succeeded int
	lastSuccess     time.Time
	longestGap      time.Duration
}

func (t *tally) record(err error) {
	t.Lock()
	defer t.Unlock()
	t.sent++
	if err == nil {
		t.succeeded++
		t.longestGap = max(t.longestGap, time.Since(t.lastSuccess))
		t.lastSuccess = time.Now()
	}
}

func (t *tally) report(figures map[string]float64, name string, end time.Time) {
	if t.sent > 0 {
		figures[name+"_percent"] = float64(1000*t.succeeded/t.sent) / 10
		figures[name+"_gap_s"] = seconds(max(t.longestGap, end.Sub(t.lastSuccess)))
	}
}

type group struct {
	name          string
	clients       []*clientv3.Client
	writes, reads tally
	holders       []*holder
	watches       []*outcome
	waits         []*outcome
}

func (g *group) report(figures map[string]float64, end time.Time) {
	g.writes.report(figures, g.name+".writes", end)
	g.reads.report(figures, g.name+".reads", end)
	var lost int
	var overlap time.Duration
	for _, holder := range g.holders {
		if holder.isLost() {
			lost++
		}
		overlap = max(overlap, holder.overlap())
	}
	figures[g.name+".lost_sessions"] = float64(lost)
	figures[g.name+".overlap_s"] = seconds(overlap)
	figures[g.name+".ended_watches"] = float64(countFailures(g.watches))
	figures[g.name+".ended_waits"] = float64(countFailures(g.waits))
}

// A request, which is given the number of its turn.
type request func(ctx context.Context, turn int) error

// The open-loop load.
type load struct {
	stopped  chan struct{}
	requests sync.WaitGroup
}

// repeat sends a request at each interval, from `offset` on, until the load is stopped.
func (l *load) repeat(t *tally, offset, interval time.Duration, send request) {
	t.lastSuccess = time.Now()
	l.requests.Go(func() {
		first := time.Now().Add(offset)
		for turn := 0; ; turn++ {
			select {
			case <-l.stopped:
				return
			case <-time.After(time.Until(first.Add(time.Duration(turn) * interval))):
			}
			l.requests.Go(func() {
				ctx, cancel := context.WithTimeout(background, requestTimeout)
				defer cancel()
				t.record(send(ctx, turn))
			})
		}
	})
}

func puts(clients []*clientv3.Client, bytes int) request {
	return func(ctx context.Context, turn int) error {
		key := fmt.Sprint("/load/", turn%16)
		_, err := clients[turn%len(clients)].Put(ctx, key, randomValue(bytes))
		return err
	}
}

func reads(clients []*clientv3.Client) request {
	return func(ctx context.Context, turn int) error {
		_, err := clients[turn%len(clients)].Get(ctx, "/read")
		return err
	}
}

// randomValue returns a value that a member cannot compress.
func randomValue(bytes int) string {
	value := make([]byte, bytes)
	rand.Read(value)
	return string(value)
}

func connect(endpoints ...string) *clientv3.Client {
	return must(clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()}))
}

func seconds(duration time.Duration) float64 {
	return float64(duration.Milliseconds()/10) / 100
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	bulkWriter := flag.String("bulk-writer", "",
		"replace the puts with five of 16 kB a second, at this endpoint")
	flag.Parse()
	all, one := &group{name: "all"}, &group{name: "one"}
	groups := []*group{all, one}
	for range clientsWithAllEndpoints {
		all.clients = append(all.clients, connect(flag.Args()...))
	}
	for _, endpoint := range flag.Args() {
		one.clients = append(one.clients, connect(endpoint))
	}
	watchdog := time.AfterFunc(time.Minute, func() { log.Fatal("the setup has timed out") })
	openStreams(groups, one.clients)
	watchdog.Stop()

	load := load{stopped: make(chan struct{})}
	for i, g := range groups {
		offset := time.Duration(i) * interval / 2
		load.repeat(&g.reads, offset+interval/4, interval, reads(g.clients))
		if *bulkWriter == "" {
			load.repeat(&g.writes, offset, interval, puts(g.clients, 4000))
		}
	}
	if *bulkWriter != "" {
		writers := []*clientv3.Client{connect(*bulkWriter)}
		load.repeat(&one.writes, 0, time.Second/5, puts(writers, 16000))
	}
	fmt.Println("ready")

	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		go all.clients[0].Put(background, "/large", randomValue(1_000_000))
	}
	end := time.Now()
	close(load.stopped)
	load.requests.Wait()
	checkStreams(groups, one.clients)
	figures := map[string]float64{}
	for _, g := range groups {
		g.report(figures, end)
	}
	must(0, json.NewEncoder(os.Stdout).Encode(figures))
}
