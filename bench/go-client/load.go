package main

// This file has the closed loops, with measurements of their latency and of the servers' CPU time.

import (
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
)

const (
	warmUp = time.Second
	// The Kubernetes load has a watch for each of two API servers, and lists ten pages per second.
	// One in four of its writes is a small heartbeat.
	kubernetesWatches = 2
	pagePause         = 100 * time.Millisecond
	heartbeatBytes    = 400
	// A single client uses this many connections in turn: equally many at each of three members.
	singleClientConnections = 6
	randomGetClients        = 64
)

// A closedLoop is a load in which each client sends requests for random keys of its own range, one
// after the other.
type closedLoop struct {
	// One of put, get, serializable, mixed (80% gets and 20% puts), compare-and-put and kubernetes.
	kind       string
	clients    int
	valueBytes int
}

func (load closedLoop) run(clients pool, duration time.Duration, pids []string) {
	if load.kind != "put" {
		fill(clients, loadKeys, randomValues(load.valueBytes))
	}
	if load.kind == "kubernetes" {
		startKubernetesReaders(clients)
	}
	start := time.Now().Add(warmUp)
	end := start.Add(duration)
	used := make(chan cpuTime)
	go func() {
		time.Sleep(time.Until(start))
		used <- measureCPU(pids, func() { time.Sleep(time.Until(end)) })
	}()
	ofClients := make([][]time.Duration, load.clients)
	concurrently(load.clients, func(number int) {
		own := pool{clients.inTurn(number)}
		if load.clients == 1 {
			own = clients[:singleClientConnections]
		}
		ofClients[number] = load.runClient(own, number, start, end)
	})
	cpu := <-used
	latencies := slices.Concat(ofClients...)
	count := len(latencies)
	fmt.Printf("%.0f %d %d %.1f %.1f\n",
		float64(count)/duration.Seconds(),
		percentile(latencies, 50).Microseconds(),
		percentile(latencies, 99).Microseconds(),
		microsecondsEach(cpu.total, count),
		microsecondsEach(cpu.eventLoop, count))
}

// runClient runs the client `number` until `end`, and returns the latencies of the requests that it
// sent from `start` on.
func (load closedLoop) runClient(own pool, number int, start, end time.Time) []time.Duration {
	keys := loadKeys / load.clients
	first := number * keys
	revisions := make([]int64, keys)
	if load.kind == "compare-and-put" || load.kind == "kubernetes" {
		ownRange := etcd.WithRange(keyName(first + keys))
		for at, pair := range get(own[0], keyName(first), ownRange, etcd.WithKeysOnly()).Kvs {
			revisions[at] = pair.ModRevision
		}
	}
	var latencies []time.Duration
	for turn := 0; time.Now().Before(end); turn++ {
		at := rand.IntN(keys)
		sent := time.Now()
		load.request(own.inTurn(turn), first+at, &revisions[at])
		if !sent.Before(start) {
			latencies = append(latencies, time.Since(sent))
		}
	}
	return latencies
}

// request sends a request for the key `index`. A compare-and-put expects and updates `revision`.
func (load closedLoop) request(kv etcd.KV, index int, revision *int64) {
	key := keyName(index)
	switch kind := load.kind; {
	case kind == "put" || kind == "mixed" && rand.IntN(5) == 0:
		put(kv, key, randomValue(load.valueBytes))
	case kind == "get" || kind == "mixed":
		getExisting(kv, key)
	case kind == "serializable":
		// A follower may not have applied the last puts of the fill yet.
		get(kv, key, etcd.WithSerializable())
	case kind == "kubernetes" && index%4 == 0:
		*revision = putIf(kv, key, randomValue(heartbeatBytes), "=", *revision)
	case kind == "kubernetes" || kind == "compare-and-put":
		*revision = putIf(kv, key, randomValue(load.valueBytes), "=", *revision)
	default:
		log.Fatalf("unknown load %s", kind)
	}
}

// startKubernetesReaders starts the watches and the lists, which run until the program ends.
func startKubernetesReaders(clients pool) {
	startWatchers(clients[:kubernetesWatches], etcd.WithPrevKV())
	go func() {
		for {
			list(clients[kubernetesWatches], pagePause)
		}
	}()
}

// randomGets reads random ones of `keys` existing keys, and prints the CPU time per get. It has no
// warm-up, so that it includes the cost of cold caches.
func randomGets(clients pool, keys int, duration time.Duration, pids []string) {
	var count atomic.Int64
	end := time.Now().Add(duration)
	cpu := measureCPU(pids, func() {
		concurrently(randomGetClients, func(number int) {
			for time.Now().Before(end) {
				getExisting(clients.inTurn(number), keyName(rand.IntN(keys)))
				count.Add(1)
			}
		})
	})
	fmt.Printf("%.1f\n", microsecondsEach(cpu.total, int(count.Load())))
}
