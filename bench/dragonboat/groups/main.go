// One of three processes that run many replicated counters with dragonboat: see `bench/run groups`.
//
//	groups ID FIRST_PORT GROUPS
//
// Each line of the standard input is a command, and gets one line in response. "write" increments
// every counter. "leaders" prints the number of groups that this process leads.
package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/lni/dragonboat/v3"
	"github.com/lni/dragonboat/v3/config"
	"github.com/lni/dragonboat/v3/logger"
	sm "github.com/lni/dragonboat/v3/statemachine"
)

type counter struct{ value uint64 }

func (c *counter) Update([]byte) (sm.Result, error) {
	c.value++
	return sm.Result{Value: c.value}, nil
}

func (c *counter) Lookup(any) (any, error) { return c.value, nil }

func (c *counter) SaveSnapshot(w io.Writer, _ sm.ISnapshotFileCollection, _ <-chan struct{}) error {
	return binary.Write(w, binary.BigEndian, c.value)
}

func (c *counter) RecoverFromSnapshot(r io.Reader, _ []sm.SnapshotFile, _ <-chan struct{}) error {
	return binary.Read(r, binary.BigEndian, &c.value)
}

func (c *counter) Close() error { return nil }

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func argument(position int) uint64 {
	value, err := strconv.ParseUint(os.Args[position], 10, 64)
	check(err)
	return value
}

// start runs the groups with Tenure's default heartbeat interval and election timeout.
func start(id, port, groups uint64) *dragonboat.NodeHost {
	members := map[uint64]string{}
	for n := range uint64(3) {
		members[n+1] = fmt.Sprintf("127.0.0.1:%d", port+n)
	}
	host, err := dragonboat.NewNodeHost(config.NodeHostConfig{
		NodeHostDir:    "data",
		RTTMillisecond: 100,
		RaftAddress:    members[id],
		Expert:         config.ExpertConfig{LogDB: config.GetTinyMemLogDBConfig()},
	})
	check(err)
	create := func(uint64, uint64) sm.IStateMachine { return &counter{} }
	for group := range groups {
		check(host.StartCluster(members, false, create, config.Config{
			NodeID: id, ClusterID: group + 1, HeartbeatRTT: 1, ElectionRTT: 10, CheckQuorum: true,
		}))
	}
	return host
}

// write retries until it succeeds. The timeout is short, because a proposal that was forwarded to a
// dead leader fails in no other way.
func write(host *dragonboat.NodeHost, group uint64) {
	for {
		ctx, cancel := context.WithTimeout(context.Background(), 500*time.Millisecond)
		_, err := host.SyncPropose(ctx, host.GetNoOPSession(group), []byte{1})
		cancel()
		if err == nil {
			return
		}
		time.Sleep(50 * time.Millisecond)
	}
}

func main() {
	id := argument(1) + 1
	groups := argument(3)
	for _, name := range []string{"raft", "rsm", "transport", "dragonboat", "logdb", "config"} {
		logger.GetLogger(name).SetLevel(logger.CRITICAL)
	}
	host := start(id, argument(2), groups)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		switch input.Text() {
		case "write":
			var writes sync.WaitGroup
			for group := range groups {
				writes.Go(func() { write(host, group+1) })
			}
			writes.Wait()
			fmt.Println(groups)
		case "leaders":
			count := 0
			for group := range groups {
				if leader, isKnown, _ := host.GetLeaderID(group + 1); isKnown && leader == id {
					count++
				}
			}
			fmt.Println(count)
		default:
			log.Fatalf("unknown command %q", input.Text())
		}
	}
}
