package main

// This file has the requests whose cost bench/instructions.json records. A change to them, or to
// their order, needs `bench/run instructions --record`.

import (
	"log"
	"sync/atomic"

	etcd "go.etcd.io/etcd/client/v3"
)

const (
	smallValueBytes = 256
	// A prime that scatters consecutive requests over all keys, in the same way in every run.
	stride = 7919
)

// The number of scattered requests that have begun.
var requests atomic.Int64

// scatteredRequest sends the next request of a fixed sequence, and waits for its response. The kind
// is put, get, txn (compare-and-put) or mixed (80% gets and 20% puts). All but put need the keys,
// which the first `loadKeys` puts create.
func scatteredRequest(kv etcd.KV, kind string) {
	number := requests.Add(1)
	key := keyName(int(number * stride % loadKeys))
	switch {
	case kind == "put" || kind == "mixed" && number%5 == 0:
		put(kv, key, randomValue(smallValueBytes))
	case kind == "get" || kind == "mixed":
		getExisting(kv, key)
	case kind == "txn":
		putIf(kv, key, randomValue(smallValueBytes), ">", 0)
	default:
		log.Fatalf("unknown load %s", kind)
	}
}

// bursts sends `count` bursts of `size` concurrent requests, each burst on one connection.
func bursts(clients pool, kind string, size, count int) {
	for burst := range count {
		concurrently(size, func(int) { scatteredRequest(clients.inTurn(burst), kind) })
	}
}
