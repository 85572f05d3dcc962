package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
)

// The time for which puts are measured from the start of a compaction. It is fixed, because the
// slowest of more puts is slower, and Tenure does not report the end of its background work.
const compactionWindow = 4 * time.Second

func printMilliseconds(duration time.Duration) { fmt.Println(duration.Seconds() * 1000) }

// Sends one request after the other until ctx is done, and returns the sorted latencies.
func timeRequests(ctx context.Context, send func()) (latencies []time.Duration) {
	for ctx.Err() == nil {
		start := time.Now()
		send()
		latencies = append(latencies, time.Since(start))
	}
	slices.Sort(latencies)
	return latencies
}

func medianLatency(client *etcd.Client, kind string, seconds int) time.Duration {
	send := func() { request(client, kind) }
	if kind == "keep-alive" {
		lease := must(client.Grant(client.Ctx(), 600)).ID
		send = func() { must(client.KeepAliveOnce(client.Ctx(), lease)) }
	}
	ctx, cancel := context.WithTimeout(client.Ctx(), time.Duration(seconds)*time.Second)
	defer cancel()
	latencies := timeRequests(ctx, send)
	return latencies[len(latencies)/2]
}

func slowestPutDuringCompaction(client *etcd.Client) time.Duration {
	revision := must(client.Get(client.Ctx(), keyName(0))).Header.Revision
	ctx, cancel := context.WithTimeout(client.Ctx(), compactionWindow)
	defer cancel()
	go func() { must(client.Compact(ctx, revision)) }()
	return slices.Max(timeRequests(ctx, func() { request(client, "put") }))
}

func snapshotTime(client *etcd.Client) time.Duration {
	start := time.Now()
	must(io.Copy(io.Discard, must(client.SnapshotWithVersion(client.Ctx())).Snapshot))
	return time.Since(start)
}
