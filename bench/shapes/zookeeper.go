package main

import (
	"encoding/binary"
	"fmt"
	"io"
	"log"
	"math"
	"time"

	"github.com/go-zookeeper/zk"
)

var open = zk.WorldACL(zk.PermAll)

// session opens a session of 30 s at one of the servers.
func session(number int) *zk.Conn {
	server := []string{endpoints[number%len(endpoints)]}
	conn, _, err := zk.Connect(server, 30*time.Second, zk.WithLogger(log.New(io.Discard, "", 0)))
	must(must(conn, err).Sync("/"))
	return conn
}

func child(parent string, number int) string { return fmt.Sprintf("%s/%07d", parent, number) }

func createChildren(conn *zk.Conn, parent string, n int, flags int32) {
	parallel(128, n, func(at int) { must(conn.Create(child(parent, at), []byte(small), flags, open)) })
}

// znodes returns a shape that works below a new znode, because all shapes share one warm ensemble.
func znodes(name, what string, size int, target float64, prepare func(*zk.Conn, string, int) func()) shape {
	return shape{name, what, size, target, func(n int) func() {
		conn := session(0)
		work := prepare(conn, must(conn.Create("/shape", nil, zk.FlagSequence, open)), n)
		return func() { work(); conn.Close() }
	}}
}

func getWatched(conn *zk.Conn, path string) <-chan zk.Event {
	_, _, events, err := conn.GetW(path)
	return must(events, err)
}

var zooKeeperShapes = []shape{
	znodes("zk-children", "the N children of a znode are listed", 20_000, 0.8, func(conn *zk.Conn, root string, n int) func() {
		createChildren(conn, root, n, 0)
		return repeat(200, func(int) {
			children, _, err := conn.Children(root)
			expect(len(must(children, err)), n)
		})
	}),
	znodes("zk-queue", "sequential creates and deletes beside N siblings", 20_000, 0.8, func(conn *zk.Conn, root string, n int) func() {
		createChildren(conn, root, n, 0)
		return repeat(500, func(int) { check(conn.Delete(must(conn.Create(root+"/q", nil, zk.FlagSequence, open)), -1)) })
	}),
	znodes("zk-multi", "multis of N writes", 2000, 0.8, func(conn *zk.Conn, root string, n int) func() {
		createChildren(conn, root, n, 0)
		var writes []any
		for at := range n {
			writes = append(writes, &zk.SetDataRequest{Path: child(root, at), Version: -1})
		}
		return repeat(50, func(int) { must(conn.Multi(writes...)) })
	}),
	znodes("zk-large-data", "sets and gets of N bytes", 800_000, 1, func(conn *zk.Conn, root string, n int) func() {
		return repeat(50, func(int) {
			must(conn.Set(root, make([]byte, n), -1))
			data, _, err := conn.Get(root)
			expect(len(must(data, err)), n)
		})
	}),
	znodes("zk-large-parent", "creates below a znode of N bytes", 800_000, 0.8, func(conn *zk.Conn, root string, n int) func() {
		must(conn.Set(root, make([]byte, n), -1))
		return func() { createChildren(conn, root, 5000, 0) }
	}),
	znodes("zk-acl", "sets of a znode with an ACL of N entries", 2000, 0.8, func(conn *zk.Conn, root string, n int) func() {
		var acl []zk.ACL
		for at := range n {
			acl = append(acl, zk.DigestACL(zk.PermAll, fmt.Sprint("user", at), "password")...)
		}
		must(conn.SetACL(root, append(acl, open...), -1))
		return repeat(500, func(int) { must(conn.Set(root, nil, -1)) })
	}),
	znodes("zk-deep", "creates and reads at a depth of N", 400, 0.8, func(conn *zk.Conn, path string, n int) func() {
		for range n {
			path = must(conn.Create(path+"/d", nil, 0, open))
		}
		return func() {
			createChildren(conn, path, 3000, 0)
			parallel(128, 3000, func(at int) { getWatched(conn, child(path, at)) })
		}
	}),
	znodes("zk-ephemerals", "a session with N watched ephemerals ends", 20_000, 0.8, func(conn *zk.Conn, root string, n int) func() {
		owner := session(0)
		createChildren(owner, root, n, zk.FlagEphemeral)
		events := make([]<-chan zk.Event, n)
		parallel(128, n, func(at int) { events[at] = getWatched(conn, child(root, at)) })
		return func() {
			owner.Close()
			parallel(1, n, func(at int) { check((<-events[at]).Err) })
		}
	}),
	znodes("zk-herd", "N sessions connect, watch one znode ten times, and close", 1000, 0.8, func(conn *zk.Conn, root string, n int) func() {
		return func() {
			watchers := make([]*zk.Conn, n)
			events := make([]<-chan zk.Event, n)
			parallel(32, n, func(at int) { watchers[at] = session(at) })
			for range 10 {
				parallel(32, n, func(at int) { events[at] = getWatched(watchers[at], root) })
				must(conn.Set(root, nil, -1))
				parallel(1, n, func(at int) { check((<-events[at]).Err) })
			}
			parallel(32, n, func(at int) { watchers[at].Close() })
		}
	}),
	{"zk-no-clients", "N seconds without clients", 8, 0, func(n int) func() {
		return func() { time.Sleep(time.Duration(n) * time.Second) }
	}},
	// This shape comes last, because its sessions outlive the program.
	znodes("zk-set-watches", "sessions restore N watches, as after a reconnect", 20_000, 0.8, func(conn *zk.Conn, root string, n int) func() {
		createChildren(conn, root, n, 0)
		fields := []any{int64(math.MaxInt64), int32(n)}
		for at := range n {
			fields = append(fields, child(root, at))
		}
		return repeat(20, func(int) {
			session := openRaw()
			session.call(opSetWatches, append(fields, int32(0), int32(0))...)
			session.call(opClose)
		})
	}),
	znodes("zk-add-watch", "N recursive watches are added, and others' znodes created", 8000, 0.8, func(conn *zk.Conn, root string, n int) func() {
		return func() {
			session := openRaw()
			for at := range n {
				session.call(opAddWatch, child(root+"/watched", at), int32(1))
			}
			createChildren(conn, root, 2000, 0)
			session.call(opClose)
		}
	}),
	znodes("zk-get-ephemerals", "a session lists its N ephemerals", 4000, 0.8, func(_ *zk.Conn, root string, n int) func() {
		session := openRaw()
		for at := range n {
			session.call(opCreate, child(root, at), "", int32(1), int32(zk.PermAll), "world", "anyone", int32(zk.FlagEphemeral))
		}
		return func() {
			repeat(500, func(int) { expect(int(binary.BigEndian.Uint32(session.call(opGetEphemerals, root))), n) })()
			session.call(opClose)
		}
	}),
	{"zk-idle", "N idle sessions of 30 s, for 20 s", 1000, 0.8, func(n int) func() {
		// Spreads the pings over their interval.
		parallel(n, n, func(at int) {
			time.Sleep(10 * time.Second * time.Duration(at) / time.Duration(n))
			session(at)
		})
		// The sessions of an earlier run must have expired.
		time.Sleep(22 * time.Second)
		return func() { time.Sleep(20 * time.Second) }
	}},
}
