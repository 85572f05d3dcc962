package main

// This file has the scenarios with writes that etcd accepts, and that Tenure does not execute.

import (
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcd "go.etcd.io/etcd/client/v3"
)

// v2 sends a request for a key of the v2 API.
func (m *Member) v2(method string) {
	response := must(http.DefaultClient.Do(must(http.NewRequest(method, m.client+"/v2/keys/key?value=v", nil))))
	response.Body.Close()
	check(response.StatusCode < 300, "%s of a v2 key: %s", method, response.Status)
}

// v2Keys checks that a directory is refused exactly if it has keys of the v2 API, in its WAL or in
// a snapshot file, and that a following member stops at such a key. It needs three members.
func v2Keys(c *Cluster) {
	c.flags = append(c.flags, "--snapshot-count", "30")
	for _, member := range c.members {
		member.flags = []string{"--enable-v2=true"}
	}
	c.begin()
	leader := c.leader()
	member, client := c.others(leader)[0], c.connect(leader)
	snapshot := func() {
		snapshots := func() []string { return must(filepath.Glob(member.dataDir + "/member/snap/*.snap")) }
		for range 2 {
			for before := snapshots(); slices.Equal(before, snapshots()); {
				must(client.Put(soon(), "key", "value"))
			}
		}
	}
	expect := func(what string, isRefused bool) {
		member.awaitReady()
		member.stop(syscall.SIGTERM)
		said, err := exec.Command(*tenureBinary, "migrate", "check", member.dataDir).CombinedOutput()
		check((err != nil) == isRefused && strings.Contains(string(said), "--skip-v2-keys") == isRefused, "%s: %s", what, said)
		member.start(false)
		member.awaitReady()
	}
	expect("a new directory", false)
	snapshot()
	expect("a snapshot without v2 keys", false)
	leader.v2(http.MethodPut)
	expect("a new v2 key", true)
	snapshot()
	expect("a v2 key in a snapshot", true)
	leader.v2(http.MethodDelete)
	snapshot()
	expect("a deleted v2 key", false)
	if c.isOld() {
		return
	}
	member.flags = nil
	member.replace(true)
	leader.v2(http.MethodPut)
	member.wait()
	check(strings.Contains(member.log(), "--skip-v2-keys"), "the member has stopped for another reason")
	member.flags = []string{"--skip-v2-keys"}
	member.start(true)
	member.awaitReady()
	c.agree()
}

// uncheckedTransaction has an old release of etcd execute a transaction that Tenure would deny, and
// kills it before the members can compare their keys. It needs users.
func uncheckedTransaction(c *Cluster) {
	c.begin()
	leader := c.leader()
	root := c.connect(leader)
	must(root.UserAdd(soon(), "ann", "ann"))
	must(root.RoleAdd(soon(), "role"))
	must(root.RoleGrantPermission(soon(), "role", "own/", "own0", etcd.PermissionType(authpb.Permission_READWRITE)))
	must(root.UserGrantRole(soon(), "ann", "role"))
	for _, member := range c.others(leader) {
		member.replace(true)
	}
	// A permitted transaction, such as that of a lock, needs no snapshot.
	ann := c.connectAs("ann", leader)
	lease := must(ann.Grant(soon(), 600)).ID
	for number := range 50 {
		must(ann.Txn(soon()).Then(etcd.OpPut(fmt.Sprint("own/", number), "", etcd.WithLease(lease))).Commit())
	}
	c.agree()
	for _, member := range c.others(leader) {
		check(!strings.Contains(member.log(), "requesting a snapshot"), "%s has needed a snapshot", member.name)
	}
	must(ann.Do(soon(), nested(2, "other")))
	// Hash makes etcd write its database, so that Tenure can take that over.
	must(etcd.RetryMaintenanceClient(root, root.ActiveConnection()).Hash(soon(), &pb.HashRequest{}))
	leader.stop(syscall.SIGKILL)
	leader.start(true)
	c.conclude()
	check(must(c.connect().Get(soon(), "other")).Count == 1, "the transaction is lost")
}
