// The replicated counter on hashicorp/raft, with that library's bolt store and TCP transport. The
// arguments and the output are the same as in ../src/main.rs.
package main

import (
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/raft"
	boltdb "github.com/hashicorp/raft-boltdb/v2"
)

type counter uint64

func (c *counter) Apply(entry *raft.Log) any {
	*c += counter(binary.BigEndian.Uint64(entry.Data))
	return *c
}

func (c *counter) Snapshot() (raft.FSMSnapshot, error) { return *c, nil }
func (c *counter) Restore(in io.ReadCloser) error      { return binary.Read(in, binary.BigEndian, c) }
func (c counter) Release()                             {}

func (c counter) Persist(sink raft.SnapshotSink) error {
	check(binary.Write(sink, binary.BigEndian, c))
	return sink.Close()
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	number := func(at int) int { return must(strconv.Atoi(os.Args[at])) }
	id, port, inFlight, seconds := number(2), number(3), number(4), number(5)
	address := func(id int) string { return fmt.Sprintf("127.0.0.1:%d", port+id) }

	config := raft.DefaultConfig()
	config.LocalID = raft.ServerID(strconv.Itoa(id))
	config.LogOutput = io.Discard
	// The best batching that the library offers.
	config.BatchApplyCh, config.MaxAppendEntries = true, 1024
	store := must(boltdb.NewBoltStore("raft.db"))
	snapshots := must(raft.NewFileSnapshotStore(".", 1, io.Discard))
	transport := must(raft.NewTCPTransport(address(id), nil, 3, 10*time.Second, io.Discard))
	node := must(raft.NewRaft(config, new(counter), must(raft.NewLogCache(4096, store)), store, snapshots, transport))
	var members raft.Configuration
	for id := 1; id <= 3; id++ {
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(strconv.Itoa(id)), Address: raft.ServerAddress(address(id))})
	}
	if err := node.BootstrapCluster(members).Error(); err != raft.ErrCantBootstrap {
		check(err)
	}
	for !<-node.LeaderCh() {
	}

	begin, one := time.Now().Add(time.Second), binary.BigEndian.AppendUint64(nil, 1)
	results := make(chan []int64)
	for range inFlight {
		go func() {
			var latencies []int64
			for sent := time.Now(); sent.Sub(begin) < time.Duration(seconds)*time.Second; sent = time.Now() {
				check(node.Apply(one, 0).Error())
				if sent.After(begin) {
					latencies = append(latencies, time.Since(sent).Microseconds())
				}
			}
			results <- latencies
		}()
	}
	var all []int64
	for range inFlight {
		all = append(all, <-results...)
	}
	slices.Sort(all)
	fmt.Println(len(all)/seconds, all[len(all)/2], all[len(all)*99/100])
}
