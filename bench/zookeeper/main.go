// A load generator for a ZooKeeper ensemble, which uses go-zookeeper.
//
//	load SERVERS create|set|get COUNT
//	    sends COUNT requests for 100 bytes, 256 in flight on 6 sessions; prints requests per second
//	load SERVERS delete COUNT
//	    deletes the znodes that create has made
//	load SERVERS pause PID SIGNAL
//	    signals the leader while one client writes; prints the longest gap between writes, in ms
//	load SERVERS ephemerals|watchers COUNT
//	    ends a session with COUNT znodes, or fires COUNT watchers; prints the longest write, in ms
package main

import (
	"fmt"
	"log"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/go-zookeeper/zk"
)

type silent struct{}

func (silent) Printf(string, ...any) {}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func number(argument int) int {
	value, err := strconv.Atoi(os.Args[argument])
	check(err)
	return value
}

func connect(server string, timeout time.Duration) (*zk.Conn, error) {
	// The library gives up after a second, which is when the kernel retransmits a SYN that a full
	// listen backlog has dropped.
	dial := func(network, address string, _ time.Duration) (net.Conn, error) {
		return net.DialTimeout(network, address, timeout)
	}
	conn, _, err := zk.Connect([]string{server}, timeout, zk.WithLogger(silent{}), zk.WithDialer(dial))
	check(err)
	_, err = conn.Sync("/")
	return conn, err
}

var value = make([]byte, 100)

func load(servers []string, kind string, count int64) {
	var conns []*zk.Conn
	for len(conns) < 6 {
		conn, err := connect(servers[len(conns)%len(servers)], 40*time.Second)
		check(err)
		defer conn.Close()
		conns = append(conns, conn)
	}
	var next atomic.Int64
	var workers sync.WaitGroup
	start := time.Now()
	for worker := range 256 {
		workers.Add(1)
		go func() {
			defer workers.Done()
			conn := conns[worker%len(conns)]
			for at := next.Add(1); at <= count; at = next.Add(1) {
				var err error
				// The multiplication scatters the names, so that they are not used in sorted order.
				switch path := fmt.Sprintf("/node-%08x", uint32(at*2654435761)); kind {
				case "create":
					_, err = conn.Create(path, value, 0, zk.WorldACL(zk.PermAll))
				case "set":
					_, err = conn.Set(path, value, -1)
				case "get":
					_, _, err = conn.Get(path)
				default:
					err = conn.Delete(path, -1)
				}
				check(err)
			}
		}()
	}
	workers.Wait()
	fmt.Println(int(float64(count) / time.Since(start).Seconds()))
}

// pause sends a signal to the leader while a client writes at a follower, and prints the longest
// gap between two writes, in ms. After an error it opens a new session immediately, because the
// library waits a second before it reconnects.
func pause(follower string, leader int, signal syscall.Signal) {
	var longest time.Duration
	conn, _ := connect(follower, 40*time.Second)
	last := time.Now()
	time.AfterFunc(time.Second, func() { check(syscall.Kill(leader, signal)) })
	for end := last.Add(3 * time.Second); last.Before(end); {
		if _, err := conn.Set("/", value, -1); err == nil {
			longest, last = max(longest, time.Since(last)), time.Now()
			continue
		}
		go conn.Close()
		time.Sleep(10 * time.Millisecond)
		conn, _, _ = zk.Connect([]string{follower}, 40*time.Second, zk.WithLogger(silent{}))
		// A server without a leader closes the connection.
		for tries := 0; tries < 20 && conn.State() != zk.StateHasSession; tries++ {
			time.Sleep(2 * time.Millisecond)
		}
		if conn.State() != zk.StateHasSession {
			conn.Close()
		}
	}
	fmt.Println(longest.Milliseconds())
}

// inParallel calls work for each number below count.
func inParallel(count int, work func(int)) {
	var workers sync.WaitGroup
	for worker := range 256 {
		workers.Add(1)
		go func() {
			defer workers.Done()
			for at := worker; at < count; at += 256 {
				work(at)
			}
		}()
	}
	workers.Wait()
}

// stall prints the longest latency of a small write, in ms, during an action and for two seconds
// after it.
func stall(server string, action func()) {
	conn, err := connect(server, 40*time.Second)
	check(err)
	// Sets a watch, because a server without any watch has less work to do for each change.
	_, _, _, err = conn.ExistsW("/absent")
	check(err)
	var isDone atomic.Bool
	time.AfterFunc(time.Second, func() {
		action()
		time.Sleep(2 * time.Second)
		isDone.Store(true)
	})
	var longest time.Duration
	for !isDone.Load() {
		sent := time.Now()
		_, err := conn.Set("/", value, -1)
		check(err)
		longest = max(longest, time.Since(sent))
		time.Sleep(2 * time.Millisecond)
	}
	fmt.Println(longest.Milliseconds())
}

func ephemerals(servers []string, count int) {
	conn, err := connect(servers[0], 40*time.Second)
	check(err)
	inParallel(count, func(at int) {
		_, err := conn.Create(fmt.Sprintf("/e%06x", at), nil, zk.FlagEphemeral, zk.WorldACL(zk.PermAll))
		check(err)
	})
	stall(servers[1], conn.Close)
}

// watchers measures the write stall while count watchers of one znode fire. Each watcher has its
// own session.
func watchers(servers []string, count int) {
	writer, err := connect(servers[0], 40*time.Second)
	check(err)
	_, err = writer.Create("/watched", value, 0, zk.WorldACL(zk.PermAll))
	check(err)
	events := make([]<-chan zk.Event, count)
	inParallel(count, func(at int) {
		conn, err := connect(servers[at%len(servers)], 40*time.Second)
		check(err)
		_, _, events[at], err = conn.GetW("/watched")
		check(err)
	})
	stall(servers[1], func() {
		check(writer.Delete("/watched", -1))
		for _, event := range events {
			<-event
		}
	})
}

func main() {
	switch servers := strings.Split(os.Args[1], ","); os.Args[2] {
	case "pause":
		pause(servers[0], number(3), syscall.Signal(number(4)))
	case "ephemerals":
		ephemerals(servers, number(3))
	case "watchers":
		watchers(servers, number(3))
	default:
		load(servers, os.Args[2], int64(number(3)))
	}
}
