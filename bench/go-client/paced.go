package main

// This file has the open loops, which send at a fixed rate. A faster server gets no more work from
// them, and a server that stalls delays all the requests that are due meanwhile.

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

const pacedValueBytes = 256

// pace starts `rate` requests a second for `duration`, without waiting for earlier ones. It returns
// once all have completed.
func pace(rate int, duration time.Duration, request func(number int)) {
	var requests sync.WaitGroup
	start := time.Now()
	for number := range rate * int(duration/time.Second) {
		time.Sleep(time.Until(start.Add(time.Duration(number) * time.Second / time.Duration(rate))))
		requests.Go(func() { request(number) })
	}
	requests.Wait()
}

// pacedPuts puts random keys at `rate`, through all connections in turn. It prints p50, p99 and the
// CPU time per put, in µs.
func pacedPuts(clients pool, rate int, duration time.Duration, pids []string) {
	send := func(number int) time.Duration {
		value := randomValue(pacedValueBytes)
		sent := time.Now()
		put(clients.inTurn(number), keyName(rand.IntN(loadKeys)), value)
		return time.Since(sent)
	}
	pace(rate, warmUp, func(number int) { send(number) })
	latencies := make([]time.Duration, rate*int(duration/time.Second))
	cpu := measureCPU(pids, func() {
		pace(rate, duration, func(number int) { latencies[number] = send(number) })
	})
	fmt.Printf("%d %d %.1f\n",
		percentile(latencies, 50).Microseconds(),
		percentile(latencies, 99).Microseconds(),
		microsecondsEach(cpu.total, len(latencies)))
}
