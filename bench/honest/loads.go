package main

// This file has the loads of etcd's protocol. Each description has the usual size.

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

var loads = append(etcdLoads, zooKeeperLoads...)

var etcdLoads = []load{
	{Name: "bulk-puts", About: "2,000 puts of 256 B, 50 at a time", prepare: puts(2000, 50, 256)},
	{Name: "bulk-values", About: "16 puts of 1 MB, 8 at a time", prepare: puts(16, 8, 1_000_000)},
	{Name: "put-burst", About: "1,000 puts of 1 kB at once", prepare: puts(1000, 1000, 1000)},
	{Name: "bulk-txns", About: "40 transactions of 128 puts, 8 at a time", prepare: bulkTxns},
	{Name: "compare-txns", About: "64 transactions of 50 comparisons and puts", prepare: compareTxns},
	{Name: "range-guards", About: "200 puts at once that each compare a range", prepare: rangeGuards},
	{Name: "range-deletes", About: "10 deletes of 1,000 keys at once", prepare: rangeDeletes(10, 1000)},
	{Name: "long-deletes", About: "2 deletes of 12,000 keys at once", prepare: rangeDeletes(2, 12_000)},
	{Name: "revocations", About: "20 revocations of 1,100 keys at once", prepare: revocations(20, 40, 1100)},
	{Name: "departures", About: "400 revocations of one key at once", prepare: revocations(400, 0, 1)},
	{Name: "renewals", About: "200 renewals at once", prepare: renewals},
	{Name: "short-deadlines", About: "500 puts within 250 ms each, 20 at a time", prepare: shortDeadlines},
	{Name: "read-burst", About: "500 reads of 300 kB at once, on one connection", prepare: readBurst},
	{Name: "large-lists", About: "4 lists of 12 MB at once", prepare: largeLists},
	{Name: "slow-readers", About: "120 clients read 300 kB at 2 Mbit/s", prepare: slowReaders},
	{Name: "slow-neighbours", About: "5 fast reads at the address of those", prepare: slowNeighbours},
	{Name: "fleet", About: "80 clients connect, list 300 kB, register and watch", prepare: fleet},
	{Name: "logins", About: "8 clients connect and log in", prepare: logins},
	{Name: "watchers", About: "30 clients watch 100 puts", prepare: watchers},
	{Name: "lock-queue", About: "10 clients take one lock in turn", prepare: lockQueue},
}

// randomLoad runs two or three loads at the same time, at any members.
func randomLoad(seed int) load {
	random := rand.New(rand.NewPCG(uint64(seed), 0))
	var names []string
	var parts []load
	var places []int
	for _, index := range random.Perm(len(etcdLoads))[:2+random.IntN(2)] {
		parts, places = append(parts, etcdLoads[index]), append(places, random.IntN(3))
		names = append(names, etcdLoads[index].Name)
	}
	prepare := func(r run) func() {
		var timed []func()
		for index, part := range parts {
			timed = append(timed, part.prepare(run{r.scale, fmt.Sprint(r.prefix, index), places[index]}))
		}
		return func() { spread(len(timed), len(timed), func(index int) { timed[index]() }) }
	}
	return load{Name: fmt.Sprint("random-", seed), About: strings.Join(names, ", "), prepare: prepare}
}

func puts(total, workers, size int) func(run) func() {
	return func(r run) func() {
		c, value := r.client(), randomValue(size)
		return requests(total*r.scale, workers*r.scale, func(n int) error {
			return errorOf(c.Put(usual(), r.key(n), value))
		})
	}
}

func bulkTxns(r run) func() {
	c, value := r.client(), randomValue(256)
	return requests(40*r.scale, 8*r.scale, func(n int) error {
		return errorOf(c.Txn(usual()).Then(r.puts(n*maxOps, (n+1)*maxOps, value)...).Commit())
	})
}

// succeeded returns an error unless a transaction has taken its first branch.
func succeeded(response *etcd.TxnResponse, err error) error {
	if err == nil && !response.Succeeded {
		return errors.New("a comparison has failed")
	}
	return err
}

func compareTxns(r run) func() {
	const keys = 50
	c := r.client()
	r.fill(c, 0, keys, "a")
	var comparisons []etcd.Cmp
	for n := range keys {
		comparisons = append(comparisons, etcd.Compare(etcd.Value(r.key(n)), "<", "x"))
	}
	return requests(64*r.scale, 32*r.scale, func(int) error {
		return succeeded(c.Txn(usual()).If(comparisons...).Then(r.puts(0, keys, "b")...).Commit())
	})
}

func rangeGuards(r run) func() {
	c := r.client()
	return requests(200*r.scale, 200*r.scale, func(n int) error {
		isEmpty := etcd.Compare(etcd.Version(r.key(n)), "=", 0).WithPrefix()
		return succeeded(c.Txn(usual()).If(isEmpty).Then(etcd.OpPut(r.key(n), "v")).Commit())
	})
}

func rangeDeletes(ranges, keys int) func(run) func() {
	return func(r run) func() {
		c, total := r.client(), ranges*r.scale
		r.fill(c, 0, total*keys, "v")
		return requests(total, total, func(n int) error {
			return errorOf(c.Delete(usual(), r.key(n*keys), etcd.WithRange(r.key((n+1)*keys))))
		})
	}
}

// revocations revokes leases with `keys` keys each, and leaves `kept` more of them.
func revocations(revoked, kept, keys int) func(run) func() {
	return func(r run) func() {
		c, total := r.client(), revoked*r.scale
		ids := r.leases(c, total+kept, keys)
		return requests(total, total, func(n int) error { return errorOf(c.Revoke(usual(), ids[n])) })
	}
}

func renewals(r run) func() {
	c, total := r.client(), 200*r.scale
	ids := r.leases(c, total, 0)
	return requests(total, total, func(n int) error {
		return errorOf(c.KeepAliveOnce(usual(), ids[n]))
	})
}

func shortDeadlines(r run) func() {
	c := r.client()
	return requests(500*r.scale, 20*r.scale, func(n int) error {
		return errorOf(c.Put(within(250*time.Millisecond), r.key(n), "value"))
	})
}

// withValue returns a client, after putting the run's only key with 300 kB.
func (r run) withValue() *etcd.Client {
	c := r.client()
	must(c.Put(usual(), r.key(0), randomValue(300_000)))
	return c
}

func readBurst(r run) func() {
	c := r.withValue()
	return requests(500*r.scale, 500*r.scale, func(int) error { return r.list(usual(), c, 1) })
}

func largeLists(r run) func() {
	const keys = 12_000
	c := r.client()
	r.fill(c, 0, keys, randomValue(1000))
	return requests(4*r.scale, 4*r.scale, func(int) error { return r.list(usual(), c, keys) })
}

func slowReaders(r run) func() {
	r.withValue()
	clients := make([]*etcd.Client, 120*r.scale)
	spread(len(clients), 32, func(n int) {
		clients[n] = connect(members[r.member], heavyHost, 250_000)
		must(clients[n].Get(usual(), r.prefix))
	})
	return requests(len(clients), len(clients), func(n int) error {
		return r.list(usual(), clients[n], 1)
	})
}

func slowNeighbours(r run) func() {
	slow, c := slowReaders(r), r.client()
	go slow()
	return requests(5, 1, func(int) error { return r.list(within(5*time.Second), c, 1) })
}

func fleet(r run) func() {
	const keys = 1000
	r.fill(r.client(), 0, keys, randomValue(300))
	return requests(80*r.scale, 80*r.scale, func(n int) error {
		c := connect(members[r.member], heavyHost, 0)
		if err := r.list(usual(), c, keys); err != nil {
			return err
		}
		lease, err := c.Grant(usual(), 60)
		if err != nil {
			return err
		}
		own := fmt.Sprint(r.prefix, "-", n)
		if _, err := c.Put(usual(), own, "up", etcd.WithLease(lease.ID)); err != nil {
			return err
		}
		created := <-c.Watch(usual(), own, etcd.WithCreatedNotify())
		return created.Err()
	})
}

func logins(r run) func() {
	return requests(8*r.scale, 8*r.scale, func(int) error {
		return errorOf(connect(members[r.member], heavyHost, 0).Authenticate(usual(), "heavy", password))
	})
}

func watchers(r run) func() {
	const changes = 100
	watches := make([]etcd.WatchChan, 30*r.scale)
	spread(len(watches), 32, func(n int) {
		watches[n] = r.client().Watch(usual(), r.key(0), etcd.WithCreatedNotify())
		<-watches[n]
	})
	c := r.client()
	write := requests(changes, 4, func(int) error { return errorOf(c.Put(usual(), r.key(0), "v")) })
	return func() {
		go write()
		requests(len(watches), len(watches), func(n int) error {
			seen := 0
			for batch := range watches[n] {
				if seen += len(batch.Events); seen == changes {
					return nil
				}
			}
			return errors.New("a watch has ended")
		})()
	}
}

func lockQueue(r run) func() {
	c := r.client()
	locks := make([]*concurrency.Mutex, 10*r.scale)
	for n, id := range r.leases(c, len(locks), 0) {
		session := must(concurrency.NewSession(c, concurrency.WithLease(id), concurrency.WithContext(heavy())))
		locks[n] = concurrency.NewMutex(session, r.key(0))
	}
	return requests(len(locks), len(locks), func(n int) error {
		return errors.Join(locks[n].Lock(usual()), locks[n].Unlock(usual()))
	})
}
