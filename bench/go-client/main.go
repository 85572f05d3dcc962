// A load generator for any server of the etcd v3 API. It uses etcd's Go client, with eight
// connections that go to the endpoints in turn.
//
//	go-client ENDPOINTS COMMAND ARGUMENT…
//
// The commands are:
//
//	load KIND CLIENTS VALUE_BYTES SECONDS PIDS
//	    runs a closed loop (see closedLoop), and prints ops/s and, in µs, p50, p99, and the total
//	    and the event loop's CPU time per op
//	paced RATE SECONDS PIDS
//	    puts at a fixed rate, and prints p50, p99 and the CPU time per put, in µs
//	gets KEYS SECONDS PIDS
//	    reads random keys, and prints the CPU time per get, in µs
//	bursts KIND CLIENTS COUNT
//	    sends COUNT bursts of one request per client (see scatteredRequest)
//	fleet CLIENTS RATE PIDS
//	    lists and watches with many clients (see fleet)
//	latency KIND|keep-alive SECONDS
//	    prints the median latency of one client, in ms (see scatteredRequest)
//	heartbeats NODES ROUNDS WATCHERS PIDS
//	    updates the Leases of Kubernetes' nodes (see heartbeats)
//	large-cluster NODES PODS RATE SECONDS COMPACTION_SECONDS PIDS
//	    creates nodes and pods, and updates them at a fixed rate (see largeCluster.run)
//	compaction KEPT
//	    compacts all but the last KEPT revisions, and prints the latency of the slowest put
//	    meanwhile, in ms
//	stall KEYS
//	    prints the latencies of the slowest puts beside large operations (see stall)
//	snapshot
//	    downloads a snapshot, and prints the time in ms
//	fill KEYS VALUE_BYTES|FILE
//	    puts random values, or variants of the pods in a captured history
//	list
//	    reads the filled keys, and prints their count and the bytes of their values
//	capture FILE
//	    saves every put of the history
//	replay FILE
//	    repeats the saved puts
//
// PIDS are the servers' process ids, separated by commas. If CERTIFICATES names a directory with
// ca.crt, leaf.crt and leaf.key, the clients connect with mutual TLS. They log in with TOKEN, if
// that is set. Any error ends the program.
package main

import (
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"
)

const usage = "usage: see bench/go-client/main.go"

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	if len(os.Args) < 3 {
		log.Fatal(usage)
	}
	run(strings.Split(os.Args[1], ","), os.Args[2], os.Args[3:])
}

func run(endpoints []string, command string, arguments []string) {
	is := func(name string, count int) bool { return command == name && len(arguments) == count }
	number := func(at int) int { return must(strconv.Atoi(arguments[at])) }
	seconds := func(at int) time.Duration { return time.Duration(number(at)) * time.Second }
	pids := func(at int) []string { return strings.Split(arguments[at], ",") }
	all := func() pool { return connectPool(endpoints, connections) }
	switch {
	case is("load", 5):
		load := closedLoop{kind: arguments[0], clients: number(1), valueBytes: number(2)}
		load.run(all(), seconds(3), pids(4))
	case is("paced", 3):
		pacedPuts(all()[:singleClientConnections], number(0), seconds(1), pids(2))
	case is("gets", 3):
		randomGets(all(), number(0), seconds(1), pids(2))
	case is("bursts", 3):
		bursts(all(), arguments[0], number(1), number(2))
	case is("fleet", 3):
		fleet(all(), connectPool(endpoints, number(0)), number(1), pids(2))
	case is("latency", 2):
		fmt.Println(milliseconds(medianLatency(connect(endpoints[0]), arguments[0], seconds(1))))
	case is("heartbeats", 4):
		clients := all()
		startWatchers(clients[:number(2)])
		heartbeats(clients, number(0), number(1), pids(3))
	case is("large-cluster", 6):
		newLargeCluster(all(), number(0), number(1)).run(number(2), seconds(3), seconds(4), pids(5))
	case is("compaction", 1):
		fmt.Println(milliseconds(slowestPutDuringCompaction(connect(endpoints[0]), number(0))))
	case is("stall", 1):
		stall(all(), connectPool(endpoints, len(endpoints)), number(0))
	case is("snapshot", 0):
		fmt.Println(milliseconds(snapshotTime(connect(endpoints[0]))))
	case is("fill", 2):
		if size, err := strconv.Atoi(arguments[1]); err == nil {
			fill(all(), number(0), randomValues(size))
		} else {
			fill(all(), number(0), podVariants(arguments[1]))
		}
	case is("list", 0):
		fmt.Println(list(connect(endpoints[0]), 0))
	case is("capture", 1):
		capture(connect(endpoints[0]), arguments[0])
	case is("replay", 1):
		putAll(all(), captured(arguments[0]))
	default:
		log.Fatal(usage)
	}
}
