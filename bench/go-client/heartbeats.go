package main

// This file imitates the heartbeats of a Kubernetes cluster, in which each node updates its Lease.

import (
	"crypto/sha256"
	"fmt"
	"time"
)

const heartbeatClients = 768

func leaseKey(node int) string {
	return fmt.Sprintf("/registry/leases/kube-node-lease/node-%07d", node)
}

// leaseObject returns about 500 bytes that resemble a Lease: mostly fixed text, with a name, two
// ids and two times.
func leaseObject(node int) string {
	ids := sha256.Sum256([]byte(leaseKey(node)))
	now := time.Now()
	return fmt.Sprintf("k8s coordination.k8s.io/v1 Lease node-%07[1]d kube-node-lease %[2]x "+
		"Node node-%07[1]d %[3]x v1 kubelet Update coordination.k8s.io/v1 %[4]d FieldsV1 "+
		`{"f:metadata":{"f:ownerReferences":{".":{},"k:{\"uid\":\"%[3]x\"}":{}}},`+
		`"f:spec":{"f:holderIdentity":{},"f:leaseDurationSeconds":{},"f:renewTime":{}}} `+
		"holderIdentity node-%07[1]d leaseDurationSeconds 40 renewTime %[5]s",
		node, ids[:16], ids[16:], now.Unix(), now.Format(time.RFC3339Nano))
}

// heartbeats updates the Lease of each node `rounds` times, as fast as possible, with a comparison
// of its revision. It prints the writes per second, and CPU times per write in µs: the total, and
// those of the event loop's and the checkpoints' threads.
func heartbeats(clients pool, nodes, rounds int, pids []string) {
	revisions := make([]int64, nodes)
	began := time.Now()
	cpu := measureCPU(pids, func() {
		for range rounds {
			concurrently(heartbeatClients, func(number int) {
				client := clients.inTurn(number)
				for node := number; node < nodes; node += heartbeatClients {
					revisions[node] = putIf(client, leaseKey(node), leaseObject(node), "=", revisions[node])
				}
			})
		}
	})
	count := nodes * rounds
	fmt.Printf("%.0f %.2f %.2f %.2f\n",
		float64(count)/time.Since(began).Seconds(),
		microsecondsEach(cpu.total, count),
		microsecondsEach(cpu.eventLoop, count),
		microsecondsEach(cpu.checkpoints, count))
}
