// Loads for a ZooKeeper ensemble, with go-zookeeper.
//
//	load SERVERS create|set|get COUNT   COUNT requests of 100 bytes, 256 in flight on 6 sessions; prints the requests a second
//	load SERVERS delete COUNT           deletes what create has made
//	load SERVERS pause PID SIGNAL       signals the leader under one writer; prints the longest time without a write, in ms
package main

import (
	"fmt"
	"log"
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
	conn, _, err := zk.Connect([]string{server}, timeout, zk.WithLogger(silent{}))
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
				// Not in the order of the names.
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

// The library waits a second before it reconnects, so a new session is opened at once instead.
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

func main() {
	if servers := strings.Split(os.Args[1], ","); os.Args[2] == "pause" {
		pause(servers[0], number(3), syscall.Signal(number(4)))
	} else {
		load(servers, os.Args[2], int64(number(3)))
	}
}
