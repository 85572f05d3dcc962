// Honest has the clients of `bench/run honest`, which starts the servers and judges the results.
//
//	honest list SEED COUNT
//	    describes the loads, with COUNT random ones
//	honest run ADDRESSES LOAD SCALE alone|writer
//	    prepares the data of a load, and runs it at SCALE times its usual size
//
// ADDRESSES are those of the members in the load's protocol, the leader first. For etcd's protocol,
// CERTIFICATES names a directory with ca.crt, leaf.crt and leaf.key, and the users `heavy` and
// `light` must exist. Each command prints one line of JSON.
package main

import (
	"encoding/json"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/status"
)

// The hosts of the load, of the light writer, and of the health probes.
const heavyHost, lightHost, probeHost = "127.2.0.1", "127.1.0.1", "127.3.0.1"

const (
	password       = "secret"
	writerInterval = 20 * time.Millisecond
	probeInterval  = 500 * time.Millisecond
	// The deadline of a request whose load sets no other.
	patience = time.Minute
)

// A load is what an honest but heavy user does.
type load struct {
	Name      string `json:"name"`
	About     string `json:"about"`
	ZooKeeper bool   `json:"zookeeper"`
	// This creates the data and the idle connections, and returns the part that is timed.
	prepare func(r run) func()
}

// A run is the size and the place of one execution of a load.
type run struct {
	scale int
	// The start of all keys or paths.
	prefix string
	// The index of the member for a load that uses only one.
	member int
}

// A tally counts the outcomes of all requests, including those of the writer and the probes.
type tally struct {
	mutex        sync.Mutex
	Milliseconds float64        `json:"ms"`
	Errors       map[string]int `json:"errors"`
}

var (
	members  []string
	outcomes = tally{Errors: map[string]int{}}
)

func main() {
	log.SetFlags(log.Lshortfile)
	var result any
	switch command, arguments := os.Args[1], os.Args[2:]; command {
	case "list":
		all := loads
		for offset := range number(arguments[1]) {
			all = append(all, randomLoad(number(arguments[0])+offset))
		}
		result = all
	case "run":
		members = strings.Split(arguments[0], ",")
		measure(findLoad(arguments[1]), number(arguments[2]), arguments[3])
		result = &outcomes
	default:
		log.Fatalf("there is no command %s", command)
	}
	check(json.NewEncoder(os.Stdout).Encode(result))
}

func findLoad(name string) load {
	if seed, found := strings.CutPrefix(name, "random-"); found {
		return randomLoad(number(seed))
	}
	for _, candidate := range loads {
		if candidate.Name == name {
			return candidate
		}
	}
	log.Panicf("there is no load %s", name)
	return load{}
}

// measure runs a load, and leaves the tally locked, because the other clients go on.
func measure(chosen load, scale int, company string) {
	probe, lightWriter := probeEtcd, etcdWriter
	if chosen.ZooKeeper {
		probe, lightWriter = probeZooKeeper, zooKeeperWriter
	}
	timed := chosen.prepare(run{scale: scale, prefix: "/heavy/" + company})
	for _, member := range members {
		go repeat(probeInterval, func() error { return probe(member) })
	}
	if company == "writer" {
		go repeat(writerInterval, lightWriter(members[1]))
	}
	time.Sleep(5 * writerInterval)
	began := time.Now()
	timed()
	elapsed := time.Since(began)
	outcomes.mutex.Lock()
	outcomes.Milliseconds = elapsed.Seconds() * 1000
}

func repeat(interval time.Duration, request func() error) {
	for ; ; time.Sleep(interval) {
		count(request())
	}
}

// count records the outcome of a request, which is never retried.
func count(err error) {
	if err != nil {
		message := status.Convert(err).Message()
		outcomes.mutex.Lock()
		defer outcomes.mutex.Unlock()
		outcomes.Errors[message[:min(len(message), 80)]]++
	}
}

// spread divides the numbers below `total` among concurrent workers.
func spread(total, workers int, work func(n int)) {
	var group sync.WaitGroup
	for worker := range workers {
		group.Go(func() {
			for n := worker; n < total; n += workers {
				work(n)
			}
		})
	}
	group.Wait()
}

// requests returns the timed part of a load that sends `total` requests, `workers` at a time.
func requests(total, workers int, request func(n int) error) func() {
	return func() { spread(total, workers, func(n int) { count(request(n)) }) }
}

func number(text string) int { return must(strconv.Atoi(text)) }

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// errorOf drops the result of a call.
func errorOf[T any](_ T, err error) error { return err }
