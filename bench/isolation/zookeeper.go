package main

// This file has the noisy user's actions in ZooKeeper's protocol.

import (
	"fmt"
	"time"

	"github.com/go-zookeeper/zk"
)

const (
	noisyZnode  = "/noisy"
	noisyDigest = "noisy:" + password
)

func noisySession(m member, host int, digest string) *zk.Conn {
	return noisyHost(host).session(m, 40*time.Second, digest)
}

// sessions returns a crowd of ZooKeeper clients.
func sessions(digest string, hosts, connections, depth int, act action) crowd {
	group := repeat(hosts, connections, depth, act)
	group.digest = digest
	return group
}

func child(index int) string { return fmt.Sprintf("%s/child-%07d", noisyZnode, index) }

// znodes creates the noisy user's directory with `count` children, in thousands.
func znodes(count int) action {
	return func(*client, int) error {
		conn, acl := noisySession(members[0], 0, noisyDigest), zk.WorldACL(zk.PermAll)
		defer conn.Close()
		_, err := conn.Create(noisyZnode, nil, 0, acl)
		for first := 0; first < count && err == nil; first += 1000 {
			ops := make([]any, 1000)
			for index := range ops {
				ops[index] = &zk.CreateRequest{Path: child(first + index), Acl: acl}
			}
			_, err = conn.Multi(ops...)
		}
		return err
	}
}

func setData(path string, size int) action {
	data := randomBytes(size)
	return func(c *client, _ int) error { return errorOf(c.zookeeper.Set(path, data, -1)) }
}

// setChildren changes the first `count` children in one multi.
func setChildren(count int) action {
	ops := make([]any, count)
	for index := range ops {
		ops[index] = &zk.SetDataRequest{Path: child(index), Version: -1}
	}
	return func(c *client, _ int) error { return errorOf(c.zookeeper.Multi(ops...)) }
}

func getChildren(c *client, _ int) error {
	_, _, err := c.zookeeper.Children(noisyZnode)
	return err
}

// watchChild watches one of the first thousand children, or a znode that never exists.
func watchChild(c *client, n int) error {
	index := n / 2 % 1000
	if n%2 == 0 {
		index = 1000 + n
	}
	_, _, _, err := c.zookeeper.ExistsW(child(index))
	return err
}
