// This program tests go-zookeeper's lock, watches and multi across a kill of the leader. Its
// arguments are the servers and the leader's process id.
package main

import (
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/go-zookeeper/zk"
)

type silent struct{}

func (silent) Printf(string, ...any) {}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func connect(server ...string) *zk.Conn {
	conn, _, err := zk.Connect(server, 20*time.Second, zk.WithLogger(silent{}))
	check(err)
	return conn
}

func main() {
	time.AfterFunc(time.Minute, func() { log.Fatal("timed out") })
	servers, open := strings.Split(os.Args[1], ","), zk.WorldACL(zk.PermAll)
	holder, waiter := connect(servers...), connect(servers...)
	check(holder.AddAuth("digest", []byte("ann:secret")))
	must(holder.Create("/g", nil, 0, open))
	must(holder.Create("/g/private", nil, 0, zk.AuthACL(zk.PermAll)))
	lock := zk.NewLock(holder, "/g/lock", open)
	check(lock.Lock())
	must(waiter.Sync("/g"))
	_, _, changed, err := waiter.GetW("/g")
	check(err)

	check(syscall.Kill(must(strconv.Atoi(os.Args[2])), syscall.SIGKILL))
	for _, conn := range []*zk.Conn{holder, waiter} {
		for _, err := conn.Sync("/g"); err != nil; _, err = conn.Sync("/g") {
			time.Sleep(50 * time.Millisecond)
		}
	}

	locked := make(chan error)
	go func() { locked <- zk.NewLock(waiter, "/g/lock", open).Lock() }()
	must(holder.Multi(&zk.CheckVersionRequest{Path: "/g/private"}, &zk.SetDataRequest{Path: "/g", Data: []byte("x")}))
	if event := <-changed; event.Type != zk.EventNodeDataChanged {
		log.Fatal("the watch has got ", event)
	}
	select {
	case <-locked:
		log.Fatal("two clients have the lock")
	case <-time.After(time.Second):
	}
	holder.Close()
	check(<-locked)
	fmt.Println("ok: go-zookeeper's lock, watch and credentials have survived")
}
