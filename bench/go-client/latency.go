package main

// This file measures the latency of one client, alone and beside large operations.

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
)

const (
	// The time for which puts are measured from the start of a compaction. It is fixed, because the
	// slowest of more puts is slower, and Tenure does not report the end of its background work.
	compactionWindow = 4 * time.Second
	// The time for which `stall` goes on measuring after a compaction or a delete, to include the
	// server's background work.
	aftermath     = 2 * time.Second
	stallLists    = 8
	stallPutPause = 2 * time.Millisecond
)

// Sends one request after the other until ctx is done, and returns the latencies.
func timeRequests(ctx context.Context, send func()) (latencies []time.Duration) {
	for ctx.Err() == nil {
		start := time.Now()
		send()
		latencies = append(latencies, time.Since(start))
	}
	return latencies
}

func medianLatency(client *etcd.Client, kind string, duration time.Duration) time.Duration {
	send := func() { scatteredRequest(client, kind) }
	if kind == "keep-alive" {
		lease := must(client.Grant(client.Ctx(), 600)).ID
		send = func() { must(client.KeepAliveOnce(client.Ctx(), lease)) }
	}
	ctx, cancel := context.WithTimeout(client.Ctx(), duration)
	defer cancel()
	return percentile(timeRequests(ctx, send), 50)
}

func slowestPutDuringCompaction(client *etcd.Client, kept int) time.Duration {
	revision := get(client, keyName(0)).Header.Revision - int64(kept)
	ctx, cancel := context.WithTimeout(client.Ctx(), compactionWindow)
	defer cancel()
	go func() { must(client.Compact(ctx, revision)) }()
	return slices.Max(timeRequests(ctx, func() { scatteredRequest(client, "put") }))
}

func snapshotTime(client *etcd.Client) time.Duration {
	start := time.Now()
	must(io.Copy(io.Discard, must(client.SnapshotWithVersion(client.Ctx())).Snapshot))
	return time.Since(start)
}

// stall compacts, lists and deletes `keys` keys, while the writers send small puts in turn. For
// each of the three phases, it prints the latency of the slowest put that completed in it, in ms.
func stall(clients, writers pool, keys int) {
	const compacting, listing, deleting, done = 0, 1, 2, 3
	for range 2 {
		fill(clients, keys, randomValues(smallValueBytes))
	}
	time.Sleep(aftermath)

	var phase atomic.Int32
	var slowest [done]time.Duration
	var writer sync.WaitGroup
	writer.Go(func() {
		for turn := 0; phase.Load() != done; turn++ {
			sent := time.Now()
			put(writers.inTurn(turn), "small", "value")
			// A put that outlasts the measurement was held up by the delete.
			at := min(phase.Load(), deleting)
			slowest[at] = max(slowest[at], time.Since(sent))
			time.Sleep(stallPutPause)
		}
	})
	time.Sleep(aftermath / 4)

	client := clients[0]
	ctx, cancel := context.WithTimeout(client.Ctx(), timeout)
	defer cancel()
	must(client.Compact(ctx, get(client, "small").Header.Revision))
	time.Sleep(aftermath)
	phase.Store(listing)
	for range stallLists {
		get(client, prefix, etcd.WithPrefix())
	}
	phase.Store(deleting)
	do(client, etcd.OpDelete(prefix, etcd.WithPrefix()))
	time.Sleep(aftermath)
	phase.Store(done)
	writer.Wait()
	for _, it := range []int{compacting, listing, deleting} {
		fmt.Println(milliseconds(slowest[it]))
	}
}
