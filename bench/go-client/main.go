// A load generator that uses etcd's Go client, with the keys and the connections of bench/stock.
//
//	go-client ENDPOINTS fill
//	    puts all keys
//	go-client ENDPOINTS load KIND CLIENTS SECONDS
//	    runs a closed loop, and prints the requests per second
//	go-client ENDPOINTS bursts KIND CLIENTS COUNT
//	    sends COUNT bursts of one request per client, to the connections in turn
//	go-client ENDPOINT latency KIND|keep-alive SECONDS
//	    prints the median latency of one client, in ms
//	go-client ENDPOINT compaction
//	    compacts the history, and prints the latency of the slowest put meanwhile, in ms
//	go-client ENDPOINT snapshot
//	    downloads a snapshot, and prints the time in ms
//
// KIND is put, get, txn (compare-and-put) or mixed (80% gets and 20% puts).
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
)

const (
	connections = 8
	keys        = 10_240
	valueBytes  = 256
	// A prime that scatters consecutive requests over all keys, in the same way in every run.
	stride = 7919
)

// The number of requests that have begun.
var requests atomic.Int64

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func keyName(index int) string {
	return fmt.Sprintf("/registry/pods/namespace-%04d/pod-%09d", index/1000, index)
}

func randomValue() string {
	value := make([]byte, valueBytes)
	must(rand.Read(value))
	return string(value)
}

// Sends the next request, and waits for its response.
func request(kv etcd.KV, kind string) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	number := requests.Add(1)
	key := keyName(int(number * stride % keys))
	switch {
	case kind == "put" || kind == "mixed" && number%5 == 0:
		must(kv.Put(ctx, key, randomValue()))
	case kind == "get" || kind == "mixed":
		if must(kv.Get(ctx, key)).Count != 1 {
			log.Fatal("a key is missing: run fill first")
		}
	case kind == "txn":
		txn := kv.Txn(ctx).If(etcd.Compare(etcd.ModRevision(key), ">", 0))
		if !must(txn.Then(etcd.OpPut(key, randomValue())).Else(etcd.OpGet(key)).Commit()).Succeeded {
			log.Fatal("a key is missing: run fill first")
		}
	default:
		log.Fatalf("unknown load %s", kind)
	}
}

func concurrently(clients int, run func(client int)) {
	var group sync.WaitGroup
	for client := range clients {
		group.Go(func() { run(client) })
	}
	group.Wait()
}

func load(kvs []etcd.KV, kind string, clients, seconds int) {
	start := time.Now()
	concurrently(clients, func(client int) {
		for time.Since(start).Seconds() < float64(seconds) {
			request(kvs[client%connections], kind)
		}
	})
	fmt.Printf("%.0f\n", float64(requests.Load())/time.Since(start).Seconds())
}

func bursts(kvs []etcd.KV, kind string, clients, count int) {
	for burst := range count {
		concurrently(clients, func(int) { request(kvs[burst%connections], kind) })
	}
}

func connect(endpoints []string) (kvs []etcd.KV) {
	for number := range connections {
		config := etcd.Config{Endpoints: []string{endpoints[number%len(endpoints)]}}
		kvs = append(kvs, must(etcd.New(config)))
	}
	return kvs
}

func main() {
	kvs := func() []etcd.KV { return connect(strings.Split(os.Args[1], ",")) }
	client := func() *etcd.Client { return must(etcd.NewFromURL(os.Args[1])) }
	number := func(argument int) int { return must(strconv.Atoi(os.Args[argument])) }
	switch {
	case len(os.Args) == 3 && os.Args[2] == "fill":
		bursts(kvs(), "put", 256, keys/256)
	case len(os.Args) == 6 && os.Args[2] == "load":
		load(kvs(), os.Args[3], number(4), number(5))
	case len(os.Args) == 6 && os.Args[2] == "bursts":
		bursts(kvs(), os.Args[3], number(4), number(5))
	case len(os.Args) == 5 && os.Args[2] == "latency":
		printMilliseconds(medianLatency(client(), os.Args[3], number(4)))
	case len(os.Args) == 3 && os.Args[2] == "compaction":
		printMilliseconds(slowestPutDuringCompaction(client()))
	case len(os.Args) == 3 && os.Args[2] == "snapshot":
		printMilliseconds(snapshotTime(client()))
	default:
		log.Fatal("usage: see bench/go-client/main.go")
	}
}
