package main

// This file imitates the steady state of a large Kubernetes cluster.

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	etcd "go.etcd.io/etcd/client/v3"
)

const (
	// One in this many writes updates a pod, and the others are heartbeats.
	podWriteInterval = 20
	// The number of lists of all pods between two compactions.
	listsPerCompaction = 5
	samplePeriod       = 5 * time.Second
	podContainers      = 6
	retryDelay         = 100 * time.Millisecond
)

// podObject returns about 3 kB that resemble a Pod: mostly fixed text, with a name and some ids.
func podObject(pod int) string {
	var text strings.Builder
	fmt.Fprintf(&text, "k8s v1 Pod pod-%09d namespace-%04d %x", pod, pod/1000, randomValue(16))
	for container := range podContainers {
		fmt.Fprintf(&text, " container-%[1]d registry.example/team-%[2]d/image-%[1]d:v1.%[2]d "+
			"containerd://%[3]x /dev/termination-log IfNotPresent Running %[4]s kube-api-access "+
			"/var/run/secrets/kubernetes.io/serviceaccount "+
			`{"f:spec":{"f:containers":{"k:{\"name\":\"container-%[1]d\"}":{".":{},"f:image":{},`+
			`"f:imagePullPolicy":{},"f:name":{},"f:resources":{".":{},"f:limits":{},"f:requests":{}},`+
			`"f:terminationMessagePath":{},"f:terminationMessagePolicy":{}}}}}`,
			container, pod%50, randomValue(32), time.Now().Format(time.RFC3339))
	}
	return text.String()
}

// The errors of an overloaded server, after which Kubernetes' components repeat a write. A stall
// then shows in the latencies, and does not end the run.
var overloadErrors = []error{
	rpctypes.ErrTooManyRequests,
	rpctypes.ErrTimeout,
	rpctypes.ErrTimeoutDueToLeaderFail,
	rpctypes.ErrTimeoutDueToConnectionLost,
	rpctypes.ErrLeaderChanged,
}

func isOverload(err error) bool {
	return slices.ContainsFunc(overloadErrors, func(known error) bool { return errors.Is(err, known) })
}

// An object is a key that is updated with a comparison of its revision, by one writer at a time.
type object struct {
	sync.Mutex
	revision int64
}

func (it *object) update(kv etcd.KV, key, value string) {
	it.Lock()
	defer it.Unlock()
	request := compareAndPut(key, value, "=", it.revision)
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for attempt := 0; ; attempt++ {
		response, err := kv.Do(ctx, request)
		if isOverload(err) {
			time.Sleep(retryDelay)
			continue
		}
		check(err)
		if result := response.Txn(); result.Succeeded {
			it.revision = result.Header.Revision
		} else if attempt > 0 {
			// The key has no other writer, so an attempt that timed out has been applied.
			it.revision = result.Responses[0].GetResponseRange().Kvs[0].ModRevision
		} else {
			log.Fatalf("the mod_revision of %s is not %d", key, it.revision)
		}
		return
	}
}

type largeCluster struct {
	clients     pool
	nodes, pods []object
	// The latencies of the writes that have completed since the last sample.
	latencies []time.Duration
	mutex     sync.Mutex
}

func newLargeCluster(clients pool, nodes, pods int) *largeCluster {
	cluster := &largeCluster{clients: clients, nodes: make([]object, nodes), pods: make([]object, pods)}
	concurrently(heartbeatClients, func(number int) {
		for index := number; index < max(nodes, pods); index += heartbeatClients {
			if index < nodes {
				cluster.updateNode(index)
			}
			if index < pods {
				cluster.updatePod(index)
			}
		}
	})
	return cluster
}

func (cluster *largeCluster) updateNode(node int) {
	cluster.nodes[node].update(cluster.clients.inTurn(node), leaseKey(node), leaseObject(node))
}

func (cluster *largeCluster) updatePod(pod int) {
	cluster.pods[pod].update(cluster.clients.inTurn(pod), keyName(pod), podObject(pod))
}

// run writes at `rate`, beside watchers, lists and compactions. It prints the line "begin", and then
// one line for each sample: the seconds since then, the writes per second, their median, p99 and
// maximum latency in ms, and the largest resident and anonymous memory of any server in MiB.
func (cluster *largeCluster) run(rate int, duration, compactionPeriod time.Duration, pids []string) {
	startWatchers(cluster.clients[:len(pids)], etcd.WithPrevKV())
	go cluster.compactEvery(compactionPeriod)
	go func() {
		for range time.Tick(compactionPeriod / listsPerCompaction) {
			list(cluster.clients[len(pids)], 0)
		}
	}()
	fmt.Println("begin")
	var sampler sync.WaitGroup
	sampler.Go(func() { cluster.printSamples(duration, pids) })
	pace(rate, duration, func(number int) {
		sent := time.Now()
		if pods := number / podWriteInterval; number%podWriteInterval == 0 {
			cluster.updatePod(pods % len(cluster.pods))
		} else {
			cluster.updateNode((number - pods) % len(cluster.nodes))
		}
		latency := time.Since(sent)
		cluster.mutex.Lock()
		defer cluster.mutex.Unlock()
		cluster.latencies = append(cluster.latencies, latency)
	})
	sampler.Wait()
}

// compactEvery compacts to the revision of one period before, as kube-apiserver does.
func (cluster *largeCluster) compactEvery(period time.Duration) {
	client := cluster.clients[0]
	for {
		revision := get(client, "compact_rev_key").Header.Revision
		time.Sleep(period)
		must(client.Compact(client.Ctx(), revision))
	}
}

func (cluster *largeCluster) printSamples(duration time.Duration, pids []string) {
	start := time.Now()
	for elapsed := samplePeriod; elapsed <= duration; elapsed += samplePeriod {
		time.Sleep(time.Until(start.Add(elapsed)))
		cluster.mutex.Lock()
		latencies := cluster.latencies
		cluster.latencies = nil
		cluster.mutex.Unlock()
		rate := float64(len(latencies)) / samplePeriod.Seconds()
		if len(latencies) == 0 {
			// Each waiting write has been delayed for at least the whole period.
			latencies = []time.Duration{samplePeriod}
		}
		fmt.Println(elapsed.Seconds(), rate,
			milliseconds(percentile(latencies, 50)),
			milliseconds(percentile(latencies, 99)),
			milliseconds(slices.Max(latencies)),
			largestMemoryMiB(pids, "VmRSS:"), largestMemoryMiB(pids, "RssAnon:"))
	}
}

func largestMemoryMiB(pids []string, field string) (largest int) {
	for _, pid := range pids {
		status := strings.Fields(string(must(os.ReadFile("/proc/" + pid + "/status"))))
		largest = max(largest, must(strconv.Atoi(status[slices.Index(status, field)+1]))>>10)
	}
	return largest
}
