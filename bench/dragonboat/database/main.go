// One member that replicates an SQLite database with dragonboat. bench/benchmarks/database.py
// describes its arguments and requests.
package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v3"
	"github.com/lni/dragonboat/v3/config"
	"github.com/lni/dragonboat/v3/logger"
	sm "github.com/lni/dragonboat/v3/statemachine"
)

const (
	group        = 1
	writers      = 64
	rows         = 1000
	retryPause   = 5 * time.Millisecond
	writeTimeout = 7 * time.Second
	// A read whose message is lost during a restart fails only by its timeout.
	readTimeout = 200 * time.Millisecond
)

// remaining is the number of increments that the writers have yet to begin.
var remaining atomic.Int64

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func parse(text string) uint64 {
	value, err := strconv.ParseUint(text, 10, 64)
	check(err)
	return value
}

func address(number uint64) string {
	return fmt.Sprintf("127.0.0.1:%d", parse(os.Args[3])+number)
}

// start runs a member with Tenure's default timeouts, snapshot interval and log retention.
func start(number uint64, joins bool) *dragonboat.NodeHost {
	for _, name := range []string{"raft", "rsm", "transport", "dragonboat", "logdb", "config"} {
		logger.GetLogger(name).SetLevel(logger.CRITICAL)
	}
	host, err := dragonboat.NewNodeHost(config.NodeHostConfig{
		NodeHostDir: "raft", RTTMillisecond: 100, RaftAddress: address(number),
	})
	check(err)
	var members map[uint64]string
	if !joins {
		members = map[uint64]string{1: address(0), 2: address(1), 3: address(2)}
	}
	create := func(uint64, uint64) sm.IOnDiskStateMachine { return counters{connect()} }
	check(host.StartOnDiskCluster(members, joins, create, config.Config{
		NodeID: number + 1, ClusterID: group, HeartbeatRTT: 1, ElectionRTT: 10, CheckQuorum: true,
		SnapshotEntries: 10_000, CompactionOverhead: 5_000, IsObserver: joins,
	}))
	return host
}

// retry repeats attempt until it succeeds, and returns the number of failures.
func retry(timeout time.Duration, attempt func(context.Context) error) (failures int64) {
	for ; ; failures++ {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		err := attempt(ctx)
		cancel()
		if err == nil {
			return failures
		}
		time.Sleep(retryPause)
	}
}

// runWriters returns the response to "wait".
func runWriters(host *dragonboat.NodeHost) string {
	var count, failures atomic.Int64
	var running sync.WaitGroup
	longest := make([]time.Duration, writers)
	start := time.Now()
	for writer := range writers {
		running.Go(func() {
			session := host.GetNoOPSession(group)
			for number := remaining.Add(-1); number >= 0; number = remaining.Add(-1) {
				command := binary.BigEndian.AppendUint16(nil, uint16(number%rows))
				sent := time.Now()
				failures.Add(retry(writeTimeout, func(ctx context.Context) error {
					_, err := host.SyncPropose(ctx, session, command)
					return err
				}))
				count.Add(1)
				longest[writer] = max(longest[writer], time.Since(sent))
			}
		})
	}
	running.Wait()
	seconds := time.Since(start).Seconds()
	return fmt.Sprint(count.Load(), failures.Load(), seconds, slices.Max(longest).Seconds())
}

func main() {
	number := parse(os.Args[2])
	host := start(number, os.Args[1] == "join")
	report := make(chan string)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		var response any = ""
		switch request, argument, _ := strings.Cut(input.Text(), " "); request {
		case "sum":
			retry(readTimeout, func(ctx context.Context) (err error) {
				response, err = host.SyncRead(ctx, group, nil)
				return err
			})
		case "leads":
			response = 0
			if leader, isKnown, _ := host.GetLeaderID(group); isKnown && leader == number+1 {
				response = 1
			}
		case "add":
			// An observer is a learner, which is how a member of Tenure begins too.
			added := parse(argument)
			retry(writeTimeout, func(ctx context.Context) error {
				return host.SyncRequestAddObserver(ctx, group, added+1, address(added), 0)
			})
		case "write":
			remaining.Store(int64(parse(argument)))
			go func() { report <- runWriters(host) }()
		case "stop":
			remaining.Store(0)
		case "wait":
			response = <-report
		default:
			log.Fatalf("unknown request %q", request)
		}
		fmt.Println(response)
	}
}
