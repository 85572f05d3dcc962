package main

// This file has a fleet of clients with one connection each, like the agents of Cilium or APISIX.

import (
	"encoding/binary"
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
)

const (
	fleetKeys       = 1_000
	fleetValueBytes = 700
	watchSeconds    = 8
)

// fleet has all agents list one prefix at once, and then watch it while the writers put `rate` keys
// per second. It prints the servers' CPU time for the lists in seconds, their CPU time per
// delivered event in µs, and the p99 delay of an event in ms.
func fleet(writers, agents pool, rate int, pids []string) {
	fill(writers, fleetKeys, randomValues(fleetValueBytes))
	// A client connects at its first request.
	for _, agent := range agents {
		getExisting(agent, keyName(0))
	}
	time.Sleep(time.Second)
	lists := measureCPU(pids, func() { listAtOnce(agents) })

	var watches []etcd.WatchChan
	for _, agent := range agents {
		watch := agent.Watch(agent.Ctx(), prefix, etcd.WithPrefix(), etcd.WithCreatedNotify())
		nextEvents(watch)
		watches = append(watches, watch)
	}
	ofAgents := make([][]time.Duration, len(agents))
	events := measureCPU(pids, func() {
		start := time.Now()
		puts := watchSeconds * rate
		go putAtRate(writers, start, rate, puts)
		concurrently(len(agents), func(at int) { ofAgents[at] = delays(watches[at], start, puts) })
	})
	all := slices.Concat(ofAgents...)
	fmt.Printf("%.2f %.1f %.1f\n",
		lists.total.Seconds(),
		microsecondsEach(events.total, len(all)),
		milliseconds(percentile(all, 99)))
}

func listAtOnce(agents pool) {
	concurrently(len(agents), func(at int) {
		if len(get(agents[at], prefix, etcd.WithPrefix()).Kvs) != fleetKeys {
			log.Fatal("a list lacks keys")
		}
	})
}

// putAtRate runs an open loop. Each value begins with the time after `start` at which it was due.
func putAtRate(writers pool, start time.Time, rate, count int) {
	for number := range count {
		due := time.Duration(number) * time.Second / time.Duration(rate)
		time.Sleep(time.Until(start.Add(due)))
		value := []byte(randomValue(fleetValueBytes))
		binary.LittleEndian.PutUint64(value, uint64(due))
		go put(writers.inTurn(number), keyName(rand.IntN(fleetKeys)), string(value))
	}
}

// delays receives `count` events, and returns the delay of each from the time when its put was due.
func delays(watch etcd.WatchChan, start time.Time, count int) (found []time.Duration) {
	for len(found) < count {
		for _, event := range nextEvents(watch) {
			due := time.Duration(binary.LittleEndian.Uint64(event.Kv.Value))
			found = append(found, time.Since(start)-due)
		}
	}
	return found
}
