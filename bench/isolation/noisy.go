package main

// This file runs a load: it opens the noisy user's connections, and counts the responses.

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// Without a quota a user may fill the cluster, so a load ends when the state has this size.
const largestState = 2 << 30

// A load is what the noisy user does. The exported fields tell the benchmark how to run it.
type load struct {
	Name  string `json:"name"`
	About string `json:"about"`
	// The modes in which the load means something. Nil stands for all.
	Modes []string `json:"modes"`
	// Further flags of the members, in which {name} stands for a path of the member's own.
	Flags []string `json:"flags"`
	// A further limit, as arguments of `tenure quota`.
	Limit        []string `json:"limit"`
	QuietWatches int      `json:"quiet_watches"`
	MinSeconds   int      `json:"min_seconds"`
	// The bytes of the largest write. If it is set, the load must keep to the write rate.
	Burst int `json:"burst"`
	// Whether every member proposes an entry of 64,000 operations at once, which misses the target.
	HasLongEntries bool `json:"has_long_entries"`
	// These run before the limits are set, at the leader.
	prepare []action
	crowds  []crowd
	// A regular expression for the errors that the load provokes on purpose.
	refusal string
}

// An action sends a request, or a few that belong together. No other action gets the same `n`.
type action func(c *client, n int) error

// A crowd is clients that repeat one action. The numbers are for each member.
type crowd struct {
	hosts, connections int
	// The actions in flight on each connection.
	depth int
	act   action
	// Whether each of these runs only once.
	once bool
	// If this is set, the clients speak ZooKeeper's protocol, and claim this identity.
	digest string
}

func repeat(hosts, connections, depth int, act action) crowd {
	return crowd{hosts: hosts, connections: connections, depth: depth, act: act}
}

func once(hosts, connections, depth int, act action) crowd {
	return crowd{hosts: hosts, connections: connections, depth: depth, act: act, once: true}
}

// A client is one connection of the noisy user. It never retries a request.
type client struct {
	*grpc.ClientConn
	member    member
	zookeeper *zk.Conn
	// This carries the token.
	ctx context.Context
}

func noisyHost(index int) dialer { return from(fmt.Sprintf("127.2.%d.%d", index/250, 1+index%250)) }

func connect(ctx context.Context, m member, host int) *client {
	conn := must(grpc.NewClient("passthrough:///"+m.etcd,
		noisyHost(host).option(),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
		// With a fixed window, the library does not buffer a response that nobody reads.
		grpc.WithStaticStreamWindowSize(1<<16),
		grpc.WithStaticConnWindowSize(1<<24)))
	conn.Connect()
	return &client{ClientConn: conn, member: m, ctx: ctx}
}

func (group crowd) connect(ctx context.Context) []*client {
	clients := make([]*client, group.connections*len(members))
	concurrently(len(clients), func(index int) {
		m, host := members[index%len(members)], index/len(members)%group.hosts
		if group.digest == "" {
			clients[index] = connect(ctx, m, host)
		} else {
			clients[index] = &client{zookeeper: noisySession(m, host, group.digest), ctx: ctx}
		}
	})
	return clients
}

// logIn returns a context with the token that all connections share.
func logIn() context.Context {
	ctx := context.Background()
	if !hasUsers {
		return ctx
	}
	c := connect(ctx, members[0], 0)
	defer c.Close()
	request := &pb.AuthenticateRequest{Name: "noisy", Password: password}
	token := must(pb.NewAuthClient(c).Authenticate(ctx, request)).Token
	return metadata.AppendToOutgoingContext(ctx, "token", token)
}

// A tally counts the outcomes of a load's actions.
type tally struct {
	mutex     sync.Mutex
	refusal   *regexp.Regexp
	Seconds   float64 `json:"seconds"`
	Succeeded int     `json:"succeeded"`
	// The errors that are intended or due to a limit, by their messages.
	Refused map[string]int `json:"refused"`
	// Any other error means that the load does not do what it should.
	Unexpected map[string]int `json:"unexpected"`
}

var outcomes = tally{Refused: map[string]int{}, Unexpected: map[string]int{}}

// Any load may get these errors, although their codes do not say so.
const commonRefusals = "too many requests|revision of auth store is old|^EOF$|^write tcp"

func isDisconnection(err error) bool {
	for _, known := range []error{zk.ErrConnectionClosed, zk.ErrNoServer, zk.ErrSessionExpired} {
		if errors.Is(err, known) {
			return true
		}
	}
	return status.Code(err) == codes.Unavailable
}

func isOverload(err error) bool {
	switch status.Code(err) {
	case codes.ResourceExhausted, codes.DeadlineExceeded, codes.Canceled:
		return true
	case codes.Internal:
		return strings.Contains(err.Error(), "RST_STREAM")
	}
	return isDisconnection(err)
}

func (t *tally) count(err error) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if err == nil {
		t.Succeeded++
		return
	}
	message := status.Convert(err).Message()
	message = message[:min(len(message), 100)]
	switch {
	case isDisconnection(err) && !strings.HasPrefix(message, "etcdserver"):
		// These messages differ in their ports.
		t.Refused["disconnected"]++
	case t.Refused[message] > 0 || isOverload(err) || t.refusal.MatchString(message):
		t.Refused[message]++
	default:
		t.Unexpected[message]++
	}
}

func findLoad(name string) load {
	if seed, found := strings.CutPrefix(name, "random-"); found {
		return randomLoad(number(seed))
	}
	for _, candidate := range loads {
		if candidate.Name == name {
			return candidate
		}
	}
	log.Panicf("there is no load %s", name)
	return load{}
}

func runNoisy(chosen load, duration time.Duration) *tally {
	outcomes.refusal = regexp.MustCompile(strings.Trim(commonRefusals+"|"+chosen.refusal, "|"))
	ctx := logIn()
	for _, step := range chosen.prepare {
		check(step(connect(ctx, members[0], 0), 0))
	}
	var clients [][]*client
	for _, group := range chosen.crowds {
		clients = append(clients, group.connect(ctx))
	}
	awaitStart()
	began := time.Now()
	for index, group := range chosen.crowds {
		var next atomic.Int64
		for worker := range group.depth * len(clients[index]) {
			go group.work(clients[index][worker%len(clients[index])], &next)
		}
	}
	select {
	case <-time.After(duration):
	case <-whenFull():
	}
	// The exit ends the workers. Until then, the mutex keeps them from changing the result.
	outcomes.mutex.Lock()
	outcomes.Seconds = time.Since(began).Seconds()
	return &outcomes
}

func (group crowd) work(c *client, next *atomic.Int64) {
	for {
		err := group.act(c, int(next.Add(1)))
		outcomes.count(err)
		if group.once {
			return
		}
		// Without a connection, a request fails before it reaches a member.
		if err != nil && isDisconnection(err) {
			time.Sleep(50 * time.Millisecond)
		}
	}
}

// whenFull returns a channel that is closed when the state has reached `largestState`.
func whenFull() <-chan struct{} {
	full := make(chan struct{})
	go func() {
		for size := 0.0; size < largestState; time.Sleep(250 * time.Millisecond) {
			size, _ = members[0].metric("etcd_mvcc_db_total_size_in_bytes")
		}
		close(full)
	}()
	return full
}
