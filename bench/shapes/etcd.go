package main

import (
	"context"
	cryptorand "crypto/rand"
	"fmt"
	"io"
	"math/rand"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	v3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	election "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"google.golang.org/grpc/metadata"
)

var etcdShapes = slices.Concat(rangeShapes, writeShapes, watchShapes, leaseShapes, authShapes, maintenanceShapes)

var (
	ctx   = context.Background()
	etcd  = sync.OnceValue(func() *v3.Client { return must(v3.New(v3.Config{Endpoints: endpoints})) })
	small = strings.Repeat("v", 100)
)

func key(number int) string { return fmt.Sprintf("k/%07d", number) }

func put(key string, options ...v3.OpOption) int64 {
	return must(etcd().Put(ctx, key, small, options...)).Header.Revision
}

// fill puts n keys, a hundred in each revision, and returns the revision after that.
func fill(n int, options ...v3.OpOption) int64 {
	parallel(8, (n+99)/100, func(batch int) {
		var puts []v3.Op
		for number := batch * 100; number < min(n, batch*100+100); number++ {
			puts = append(puts, v3.OpPut(key(number), small, options...))
		}
		must(etcd().Txn(ctx).Then(puts...).Commit())
	})
	return put("other")
}

// fillCompressible puts n values of 8 kB that resemble a manifest.
func fillCompressible(n int) {
	parallel(64, n, func(number int) {
		var text strings.Builder
		for text.Len() < 8000 {
			fmt.Fprintf(&text, `{"name":"container-%d","imagePullPolicy":"IfNotPresent"},`, rand.Intn(100_000))
		}
		must(etcd().Put(ctx, key(number), text.String()))
	})
}

// rewrite puts one key n times.
func rewrite(key string, n int) { parallel(256, n, func(int) { put(key) }) }

func deleteAll() { must(etcd().Delete(ctx, "k/", v3.WithPrefix())) }

// getFrom reads from a key to the end of the numbered keys.
func getFrom(number int, options ...v3.OpOption) *v3.GetResponse {
	return must(etcd().Get(ctx, key(number), append(options, v3.WithRange("k0"))...))
}

// oldSmallRanges returns a shape of 5,000 different ranges of 20 keys at an old revision.
func oldSmallRanges(name, how string, option v3.OpOption) shape {
	what := "old ranges of 20 keys " + how + ", of N keys that were written twice since"
	return shape{name, what, 50_000, 0.8, func(n int) func() {
		revision := fill(n)
		fill(n)
		fill(n)
		return repeat(5000, func(at int) {
			first := at * 7919 % (n - 20)
			options := []v3.OpOption{v3.WithRange(key(first + 20)), v3.WithRev(revision), option}
			expect(int(must(etcd().Get(ctx, key(first), options...)).Count), 20)
		})
	}}
}

// ranges returns a shape of twenty different ranges over almost all of N keys.
func ranges(name, what string, options ...v3.OpOption) shape {
	return shape{name, what, 50_000, 0.8, func(n int) func() {
		fill(n)
		return repeat(20, func(at int) { expect(int(getFrom(at, options...).Count), n-at) })
	}}
}

// oldPages returns a shape of different pages at the revision before a change of all N keys.
func oldPages(name, what string, target float64, change func(n int)) shape {
	return shape{name, "old pages of 100, of N keys that were " + what, 50_000, target, func(n int) func() {
		revision := fill(n)
		change(n)
		return repeat(100, func(at int) {
			expect(int(getFrom(at*100, v3.WithRev(revision), v3.WithLimit(100)).Count), n-at*100)
		})
	}}
}

var rangeShapes = []shape{
	oldPages("old-pages", "written twice since", 0.3, func(n int) { fill(n); fill(n) }),
	oldPages("old-pages-deleted", "deleted since", 0.8, func(int) { deleteAll() }),
	oldPages("old-pages-recreated", "deleted and created since", 0.8, func(n int) { deleteAll(); fill(n) }),
	oldSmallRanges("old-small-ranges", "with a limit of 5", v3.WithLimit(5)),
	oldSmallRanges("old-small-counts", "that are only counted", v3.WithCountOnly()),
	oldSmallRanges("old-small-sorted", "by descending revision", v3.WithSort(v3.SortByModRevision, v3.SortDescend)),
	{"old-pages-created", "old pages of a range whose N keys were created since", 50_000, 0.8, func(n int) func() {
		revision := fill(0)
		fill(n)
		fill(n)
		return repeat(100, func(at int) { expect(len(getFrom(at, v3.WithRev(revision), v3.WithLimit(100)).Kvs), 0) })
	}},
	{"old-range", "all of 2,000 keys at an old revision, each written N times since", 40, 0.8, func(n int) func() {
		revision := fill(2000)
		parallel(1, n, func(int) { fill(2000) })
		return repeat(50, func(at int) { expect(len(getFrom(at, v3.WithRev(revision)).Kvs), 2000-at) })
	}},
	{"old-count", "the count of 5,000 keys at an old revision, each deleted and created N times since", 8, 0.8, func(n int) func() {
		revision := fill(5000)
		parallel(1, n, func(int) { deleteAll(); fill(5000) })
		return repeat(50, func(at int) { expect(int(getFrom(at, v3.WithRev(revision), v3.WithCountOnly()).Count), 5000-at) })
	}},
	{"list", "N keys in pages of 500 at one revision, with a put between pages", 50_000, 0.15, func(n int) func() {
		revision := fill(n)
		return repeat(n/500, func(at int) {
			expect(len(getFrom(at*500, v3.WithRev(revision), v3.WithLimit(500)).Kvs), 500)
			put(key(at))
		})
	}},
	{"old-version", "old versions of a key with N versions", 20_000, 0.8, func(n int) func() {
		rewrite("hot", n)
		return repeat(1000, func(at int) { expect(len(must(etcd().Get(ctx, "hot", v3.WithRev(int64(at+2)))).Kvs), 1) })
	}},
	{"tombstones", "an empty range with N tombstones", 50_000, 0.8, func(n int) func() {
		fill(n)
		deleteAll()
		revision := put("other") - 1
		return repeat(100, func(at int) { expect(len(getFrom(at, v3.WithRev(revision)).Kvs), 0) })
	}},
	ranges("range", "all of N keys"),
	{"range-stream", "all of N keys, as a stream", 50_000, 0.8, func(n int) func() {
		fill(n)
		return repeat(20, func(at int) {
			chunks := must(etcd().GetStream(ctx, key(at), v3.WithRange("k0")))
			expect(len(must(v3.GetStreamToGetResponse(chunks)).Kvs), n-at)
		})
	}},
	ranges("keys-only", "all of N keys, without values", v3.WithKeysOnly()),
	ranges("count", "the count of N keys", v3.WithCountOnly()),
	ranges("last-keys", "the last 10 of N keys", v3.WithLimit(10), v3.WithSort(v3.SortByKey, v3.SortDescend)),
	ranges("last-modified", "the 10 newest of N keys", v3.WithLimit(10), v3.WithSort(v3.SortByModRevision, v3.SortDescend)),
	ranges("by-value", "the 10 lowest values of N keys", v3.WithLimit(10), v3.WithSort(v3.SortByValue, v3.SortAscend)),
	ranges("filter", "N keys, filtered by revision", v3.WithMaxModRev(2)),
	{"large-values", "pages of 100, of N compressible values of 8 kB", 20_000, 1, func(n int) func() {
		fillCompressible(n)
		return repeat(n/100, func(at int) { expect(len(getFrom(at*100, v3.WithLimit(100)).Kvs), 100) })
	}},
}

var writeShapes = []shape{
	{"large-puts", "puts of N bytes, with the previous value", 1_000_000, 1, func(n int) func() {
		value := make([]byte, n)
		rand.Read(value)
		return repeat(50, func(int) { must(etcd().Put(ctx, "large", string(value), v3.WithPrevKV())) })
	}},
	{"transactions", "N puts in transactions of 100", 50_000, 0.8, func(n int) func() {
		return func() { fill(n) }
	}},
	{"compare-range", "puts that compare N keys", 20_000, 0.8, func(n int) func() {
		fill(n)
		exist := v3.Compare(v3.Version("k/"), ">", 0).WithPrefix()
		return repeat(10, func(int) { must(etcd().Txn(ctx).If(exist).Then(v3.OpPut("other", "")).Commit()) })
	}},
	{"delete-range", "a delete that returns N keys", 50_000, 0.8, func(n int) func() {
		fill(n)
		return func() { expect(len(must(etcd().Delete(ctx, "k/", v3.WithPrefix(), v3.WithPrevKV())).PrevKvs), n) }
	}},
	{"compactions", "50 compactions, one revision apart, before N changes", 50_000, 0.8, func(n int) func() {
		fill(n)
		return repeat(50, func(at int) { must(etcd().Compact(ctx, int64(at+2), v3.WithCompactPhysical())) })
	}},
	{"compactions-hot", "the same, before N changes of 100 keys", 100_000, 0.8, func(n int) func() {
		parallel(8, n/100, func(int) { fill(100) })
		return repeat(50, func(at int) { must(etcd().Compact(ctx, int64(at+2), v3.WithCompactPhysical())) })
	}},
}

// stream returns the context for a gRPC stream: the client shares one among the watches whose
// metadata is equal.
func stream(number int) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "stream", strconv.Itoa(number))
}

// watch opens n watches of prefixes, spread over the given number of gRPC streams.
func watch(n, streams int, prefix func(int) string, options ...v3.OpOption) []v3.WatchChan {
	channels := make([]v3.WatchChan, n)
	options = append(options, v3.WithPrefix())
	parallel(64, n, func(at int) { channels[at] = etcd().Watch(stream(at%streams), prefix(at), options...) })
	return channels
}

func allKeys(int) string { return "k/" }

func receive(channels []v3.WatchChan, events int) {
	for _, channel := range channels {
		for left := events; left > 0; {
			response := <-channel
			check(response.Err())
			left -= len(response.Events)
		}
	}
}

func resume(name, what string, streams int) shape {
	return shape{name, what, 2000, 0.5, func(n int) func() {
		rewrite("other", 15*n)
		fill(n)
		return func() { receive(watch(n, streams, key, v3.WithRev(1)), 1) }
	}}
}

var watchShapes = []shape{
	resume("resume", "N watches of their own prefixes resume from behind 15 N puts of another key", 1),
	resume("resume-streams", "the same, each on its own stream", 2000),
	{"resume-large", "N watches of one stream each resume one event of 8 kB", 4000, 1, func(n int) func() {
		fillCompressible(n)
		return func() { receive(watch(n, 1, key, v3.WithRev(1)), 1) }
	}},
	{"replay", "10 watches replay N events with their previous values", 20_000, 0.8, func(n int) func() {
		fill(n)
		revision := fill(0)
		fill(n)
		return func() { receive(watch(10, 10, allKeys, v3.WithRev(revision), v3.WithPrevKV()), n) }
	}},
	{"idle-watches", "puts beside N streams that watch other keys", 4000, 0.8, func(n int) func() {
		watch(n, n, key)
		return repeat(500, func(int) { put("other") })
	}},
	{"fan-out", "puts that N streams watch", 1000, 0.8, func(n int) func() {
		channels := watch(n, n, allKeys)
		return repeat(50, func(at int) { put(key(at)); receive(channels, 1) })
	}},
	{"fan-out-one-stream", "puts that N watches of one stream match", 1000, 0.8, func(n int) func() {
		channels := watch(n, 1, allKeys)
		return repeat(50, func(at int) { put(key(at)); receive(channels, 1) })
	}},
	{"watch-churn", "watches are created and canceled beside N others of their prefix", 4000, 0.8, func(n int) func() {
		watch(n, 1, allKeys)
		return repeat(1000, func(int) {
			lifetime, cancel := context.WithCancel(stream(0))
			etcd().Watch(lifetime, "k/", v3.WithPrefix())
			cancel()
		})
	}},
	{"progress", "progress requests on a stream with N watches", 2000, 0.8, func(n int) func() {
		channels := watch(n, 1, key)
		return repeat(50, func(int) {
			check(etcd().RequestProgress(stream(0)))
			parallel(1, n, func(at int) { <-channels[at] })
		})
	}},
	{"watched-delete", "a delete of N keys that 20 streams watch", 20_000, 0.8, func(n int) func() {
		channels := watch(20, 20, allKeys, v3.WithRev(fill(n)))
		return func() { deleteAll(); receive(channels, n) }
	}},
}

func grant(n int) []v3.LeaseID {
	leases := make([]v3.LeaseID, n)
	parallel(128, n, func(at int) { leases[at] = must(etcd().Grant(ctx, 600)).ID })
	return leases
}

var leaseShapes = []shape{
	{"leases", "N leases are granted, listed and revoked", 2000, 0.8, func(n int) func() {
		return func() {
			leases := grant(n)
			parallel(1, 20, func(int) { must(etcd().Leases(ctx)) })
			parallel(128, n, func(at int) { must(etcd().Revoke(ctx, leases[at])) })
		}
	}},
	{"keep-alives", "N leases are renewed at once", 10_000, 0.8, func(n int) func() {
		leases := grant(n)
		return func() { parallel(128, n, func(at int) { must(etcd().KeepAliveOnce(ctx, leases[at])) }) }
	}},
	{"sparse-keep-alives", "N renewals, 25 ms apart", 200, 0, func(n int) func() {
		lease := grant(1)[0]
		return repeat(n, func(int) {
			next := time.After(25 * time.Millisecond)
			must(etcd().KeepAliveOnce(ctx, lease))
			<-next
		})
	}},
	{"lease-keys", "the N keys of a lease are listed", 50_000, 0.8, func(n int) func() {
		lease := grant(1)[0]
		fill(n, v3.WithLease(lease))
		return repeat(20, func(int) { expect(len(must(etcd().TimeToLive(ctx, lease, v3.WithAttachedKeys())).Keys), n) })
	}},
	{"revoke", "a lease with N keys is revoked", 50_000, 0.8, func(n int) func() {
		lease := grant(1)[0]
		fill(n, v3.WithLease(lease))
		return func() { must(etcd().Revoke(ctx, lease)) }
	}},
	{"election", "a leader proclaims and is looked up, before N candidates", 400, 0.8, func(n int) func() {
		lease := func() int64 { return int64(must(etcd().Grant(ctx, 600)).ID) }
		client, name := election.NewElectionClient(etcd().ActiveConnection()), []byte("k")
		leader := must(client.Campaign(ctx, &election.CampaignRequest{Name: name, Lease: lease()})).Leader
		for range n {
			go client.Campaign(ctx, &election.CampaignRequest{Name: name, Lease: lease()})
		}
		for int(must(etcd().Get(ctx, "k/", v3.WithPrefix(), v3.WithCountOnly())).Count) <= n {
			time.Sleep(100 * time.Millisecond)
		}
		return repeat(500, func(int) {
			must(client.Proclaim(ctx, &election.ProclaimRequest{Leader: leader, Value: []byte(small)}))
			must(client.Leader(ctx, &election.LeaderRequest{Name: name}))
		})
	}},
	{"lock", "N clients queue for a lock", 400, 0.8, func(n int) func() {
		return func() {
			parallel(n, n, func(int) {
				mutex := concurrency.NewMutex(must(concurrency.NewSession(etcd())), "lock")
				check(mutex.Lock(ctx))
				check(mutex.Unlock(ctx))
			})
		}
	}},
}

func snapshot(int) { must(io.Copy(io.Discard, must(etcd().SnapshotWithVersion(ctx)).Snapshot)) }

var maintenanceShapes = []shape{
	{"snapshot", "snapshots of N compressible values of 8 kB", 20_000, 1, func(n int) func() {
		fillCompressible(n)
		return repeat(3, snapshot)
	}},
	{"snapshot-random", "snapshots of N random values of 8 kB", 20_000, 1, func(n int) func() {
		parallel(64, n, func(number int) {
			value := make([]byte, 8000)
			must(cryptorand.Read(value))
			must(etcd().Put(ctx, key(number), string(value)))
		})
		return repeat(3, snapshot)
	}},
	{"snapshot-small", "snapshots of N small values", 100_000, 1, func(n int) func() {
		fill(n)
		return repeat(3, snapshot)
	}},
	{"hash", "hashes of N keys", 100_000, 0.8, func(n int) func() {
		fill(n)
		return repeat(10, func(int) { put("other"); must(etcd().HashKV(ctx, endpoints[0], 0)) })
	}},
	{"defragment", "defragmentations of N keys", 50_000, 0.8, func(n int) func() {
		fill(n)
		return repeat(3, func(int) { must(etcd().Defragment(ctx, endpoints[0])) })
	}},
	{"status", "the status and the members, with N keys", 50_000, 0.8, func(n int) func() {
		fill(n)
		return repeat(200, func(int) { must(etcd().Status(ctx, endpoints[0])); must(etcd().MemberList(ctx)) })
	}},
}
