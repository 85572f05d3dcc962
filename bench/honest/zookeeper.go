package main

// This file has the loads of ZooKeeper's protocol, whose clients log in with a digest.

import (
	"fmt"
	"io"
	"net"
	"time"

	"github.com/go-zookeeper/zk"
)

var openACL = zk.WorldACL(zk.PermAll)

var zooKeeperLoads = []load{
	{"zk-fleet", "50 clients connect, and create 20 ephemeral znodes each", true, zkFleet},
	{"zk-multis", "10 multis of 1,000 creations at once", true, zkMultis},
	{"zk-values", "8 clients set 500 kB twice", true, zkValues},
	{"zk-read-burst", "20 clients read 300 kB ten times at once", true, zkReadBurst},
	{"zk-watches", "30 clients watch the same 10,000 paths", true, zkWatches},
}

type silent struct{}

func (silent) Printf(string, ...any) {}

func session(address, host, user string) (*zk.Conn, error) {
	dial := func(network, address string, _ time.Duration) (net.Conn, error) {
		return dialer(host).Dial(network, address)
	}
	conn, _, err := zk.Connect([]string{address}, 40*time.Second, zk.WithLogger(silent{}), zk.WithDialer(dial))
	check(err)
	return conn, conn.AddAuth("digest", []byte(user+":"+password))
}

// sessions opens sessions of the heavy user, and creates the run's znode with `data`.
func (r run) sessions(total int, data []byte) []*zk.Conn {
	all := make([]*zk.Conn, total)
	spread(total, 32, func(n int) { all[n] = must(session(members[r.member], heavyHost, "heavy")) })
	if _, err := all[0].Create("/heavy", nil, 0, openACL); err != zk.ErrNodeExists {
		check(err)
	}
	must(all[0].Create(r.prefix, data, 0, openACL))
	return all
}

func zkFleet(r run) func() {
	const znodes = 20
	r.sessions(1, nil)
	return requests(50*r.scale, 50*r.scale, func(n int) error {
		conn, err := session(members[r.member], heavyHost, "heavy")
		for own := 0; own < znodes && err == nil; own++ {
			_, err = conn.Create(r.key(n*znodes+own), nil, zk.FlagEphemeral, openACL)
		}
		return err
	})
}

func zkMultis(r run) func() {
	const size = 1000
	all := r.sessions(10*r.scale, nil)
	return requests(len(all), len(all), func(n int) error {
		creations := make([]any, size)
		for index := range creations {
			creations[index] = &zk.CreateRequest{Path: r.key(n*size + index), Acl: openACL}
		}
		return errorOf(all[n].Multi(creations...))
	})
}

func zkValues(r run) func() {
	all, data := r.sessions(8*r.scale, nil), []byte(randomValue(500_000))
	return requests(2*len(all), len(all), func(n int) error {
		return errorOf(all[n%len(all)].Set(r.prefix, data, -1))
	})
}

func zkReadBurst(r run) func() {
	all := r.sessions(20*r.scale, []byte(randomValue(300_000)))
	return requests(10*len(all), 10*len(all), func(n int) error {
		_, _, err := all[n%len(all)].Get(r.prefix)
		return err
	})
}

func zkWatches(r run) func() {
	const paths, depth = 10_000, 20
	all := r.sessions(30*r.scale, nil)
	return requests(paths*len(all), depth*len(all), func(n int) error {
		_, _, _, err := all[n%len(all)].ExistsW(fmt.Sprintf("%s/%046d", r.prefix, n/len(all)))
		return err
	})
}

func zooKeeperWriter(address string) func() error {
	conn := must(session(address, lightHost, "light"))
	path := must(conn.Create("/light", nil, zk.FlagEphemeral, openACL))
	return func() error { return errorOf(conn.Set(path, []byte("value"), -1)) }
}

func probeZooKeeper(address string) error {
	conn, err := dialer(probeHost).Dial("tcp", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "srvr"); err != nil {
		return err
	}
	return errorOf(io.ReadAll(conn))
}
