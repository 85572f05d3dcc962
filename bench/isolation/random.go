package main

// This file generates a load from a seed.

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// The data of each random load.
const randomKeys, randomValues = 50_000, 8

type generator struct{ *rand.Rand }

// randomLoad returns two to four crowds, each of which repeats a request of a random shape.
func randomLoad(seed int) load {
	g := generator{rand.New(rand.NewPCG(uint64(seed), 0))}
	result := load{
		Name: fmt.Sprintf("random-%d", seed),
		prepare: []action{
			keys(large, randomValues, megabyte), keys(small, randomKeys, 16), znodes(10_000),
			checkpoint,
		},
		refusal: tooManyOps,
	}
	var descriptions []string
	for range 2 + g.IntN(3) {
		about, group := g.crowd()
		result.crowds = append(result.crowds, group)
		descriptions = append(descriptions, fmt.Sprintf("%s (hosts %d, in flight %d)",
			about, group.hosts, group.connections*group.depth))
	}
	result.About = strings.Join(descriptions, "; ")
	return result
}

// upTo returns a number from 1 to `limit`. Each order of magnitude is equally likely, except that
// a quarter of the numbers are the limit itself.
func (g generator) upTo(limit int) int {
	if g.IntN(4) == 0 {
		return limit
	}
	return int(math.Pow(float64(limit), g.Float64()))
}

func (g generator) flip() bool { return g.IntN(2) == 0 }

func (g generator) crowd() (string, crowd) {
	hosts := g.upTo(16)
	group := repeat(hosts, hosts*g.upTo(2), g.upTo(8), nil)
	var about string
	switch g.IntN(8) {
	case 0:
		count, watch := g.upTo(500), all("/noisy/").watch(int64(g.IntN(2)))
		if watch.PrevKv = g.flip(); g.flip() {
			watch.Filters = []filter{noPuts}
		}
		about = fmt.Sprintf("%d watches", count)
		group.act = watchFor(time.Duration(g.upTo(4000))*time.Millisecond, count, watch)
	case 1:
		group.digest, group.depth = noisyDigest, min(group.depth, 2)
		if size, count := g.upTo(megabyte), g.upTo(10_000); g.flip() {
			about, group.act = fmt.Sprintf("setData of %d bytes", size), setData(noisyZnode, size)
		} else {
			about, group.act = fmt.Sprintf("multi of %d", count), setChildren(count)
		}
	default:
		var request any
		about, request = g.request()
		switch g.IntN(8) {
		case 0:
			about, group.act = "cancelled "+about, sendAndCancel(request)
		case 1:
			about, group.act, group.once = "unread "+about, sendUnread(request), true
		default:
			group.act = send(request)
		}
	}
	return about, group
}

func (g generator) request() (string, any) {
	switch g.IntN(6) {
	case 0:
		return g.read()
	case 1:
		size := g.upTo(megabyte)
		request := put(hotKey, size)
		request.PrevKv = g.flip()
		return fmt.Sprintf("put of %d bytes", size), request
	case 2:
		return "grant", &pb.LeaseGrantRequest{TTL: int64(g.upTo(60))}
	}
	// A nested transaction may have only as many operations as its parent leaves.
	isNested, count := g.flip(), g.upTo(maxOps-1)
	compared, keys := g.keys()
	comparisons := keys.compareVersions(count)
	if g.flip() {
		comparisons = keys.compareValues(count)
	}
	about, operations := g.operations()
	request := txn(comparisons, operations...)
	if isNested {
		request = txn(nil, request)
	}
	return fmt.Sprintf("txn of %d comparisons of %s and %s", count, compared, about), request
}

func (g generator) keys() (string, span) {
	if count := g.upTo(randomValues); g.IntN(3) == 0 {
		return fmt.Sprintf("%d MB", count), some(large, 0, count)
	}
	count := g.upTo(randomKeys)
	return fmt.Sprintf("%d keys", count), some(small, g.IntN(randomKeys-count+1), count)
}

func (g generator) read() (string, *pb.RangeRequest) {
	about, keys := g.keys()
	request := keys.get()
	if g.flip() {
		request = keys.sorted()
	}
	request.Serializable, request.KeysOnly, request.CountOnly = g.flip(), g.flip(), g.IntN(4) == 0
	request.MinModRevision = int64(g.IntN(2))
	return "read of " + about, request
}

func (g generator) operations() (string, []any) {
	count := g.upTo(maxOps - 2)
	switch g.IntN(4) {
	case 0:
		about, request := g.read()
		// The responses of all requests in flight have to fit into the generator's memory.
		request.Limit, count = 1, min(count, 16)
		return fmt.Sprintf("%d times a %s", count, about), slices.Repeat([]any{request}, count)
	case 1:
		count = g.upTo(randomValues)
		return fmt.Sprintf("%d copies", count), operationsOf(copies(count))
	case 2:
		like := &pb.PutRequest{Value: document(g.upTo(megabyte / count)), PrevKv: g.flip()}
		about := fmt.Sprintf("%d puts of %d bytes", count, len(like.Value))
		return about, operationsOf(puts(small, g.IntN(randomKeys-count), count, like))
	}
	count = g.upTo(randomKeys)
	request := some(small, 0, count).delete()
	request.PrevKv = g.flip()
	return fmt.Sprintf("a delete of %d keys", count), []any{request}
}

func operationsOf(puts *pb.TxnRequest) (requests []any) {
	for _, op := range puts.Success {
		requests = append(requests, op.GetRequestPut())
	}
	return requests
}
