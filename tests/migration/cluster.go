package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

// A Cluster is a set of members, each of which runs either etcd or Tenure, with the same flags.
type Cluster struct {
	version, directory string
	secure, hasUsers   bool
	hasWalDir          bool
	// isUnusual is set if a Tenure member may need a snapshot before it agrees with the other
	// members, as it does after certain requests. mix then also sends such requests.
	isUnusual      bool
	compactsAtZero bool
	seed           uint64
	flags          []string
	members        []*Member
	added          int
	random         *rand.Rand
	clients        []*etcd.Client
}

// A Member is a data directory with its addresses, and the process that currently runs on it.
type Member struct {
	cluster                     *Cluster
	name, client, peer, dataDir string
	flags                       []string
	joins, isTenure             bool
	process                     *exec.Cmd
	exited                      chan struct{}
}

func newCluster(version string, size int, secure bool, seed uint64) *Cluster {
	cluster := &Cluster{version: version, secure: secure, seed: seed, random: rand.New(rand.NewPCG(seed, 0))}
	cluster.directory = must(os.MkdirTemp("", "migration"))
	cluster.flags = []string{"--bcrypt-cost", "4"}
	if secure {
		certificate, key := cluster.path("peer.crt"), cluster.path("peer.key")
		output("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=peer",
			"-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate)
		cluster.flags = append(cluster.flags, "--peer-cert-file", certificate, "--peer-key-file", key,
			"--peer-trusted-ca-file", certificate, "--peer-client-cert-auth")
	}
	for range size {
		cluster.addMember()
	}
	return cluster
}

// output runs a program and returns its stdout and stderr. The scenario fails if the program does.
func output(program string, arguments ...string) string {
	text, err := exec.Command(program, arguments...).CombinedOutput()
	check(err == nil, "%s %v: %v: %s", program, arguments, err, text)
	return string(text)
}

func (c *Cluster) path(name string) string { return filepath.Join(c.directory, name) }

func (c *Cluster) isOld() bool { return strings.HasPrefix(c.version, "3.4.") }

func (c *Cluster) addMember() *Member {
	free := strings.Split(*addresses, ",")
	number, scheme := c.added, "http"
	c.added++
	if c.secure {
		scheme = "https"
	}
	name := fmt.Sprint("n", number+1)
	member := &Member{cluster: c, name: name, dataDir: c.path(name)}
	member.client = "http://" + free[2*number]
	member.peer = scheme + "://" + free[2*number+1]
	c.members = append(c.members, member)
	return member
}

func (c *Cluster) initialCluster() string {
	var entries []string
	for _, member := range c.members {
		entries = append(entries, member.name+"="+member.peer)
	}
	return strings.Join(entries, ",")
}

// begin starts all members as etcd, and enables authentication if the cluster is secure.
func (c *Cluster) begin() {
	c.startAll(false)
	if c.secure {
		client := c.connect()
		must(client.UserAdd(soon(), "root", "root"))
		must(client.UserGrantRole(soon(), "root", "root"))
		must(client.AuthEnable(soon()))
		c.hasUsers = true
	}
}

func (c *Cluster) startAll(isTenure bool) {
	for _, member := range c.members {
		member.start(isTenure)
	}
	for _, member := range c.members {
		member.awaitReady()
	}
}

func (c *Cluster) signalAll(signal syscall.Signal) {
	for _, member := range c.members {
		member.signal(signal)
	}
	for _, member := range c.members {
		member.wait()
	}
}

func (c *Cluster) killAll() {
	c.signalAll(syscall.SIGKILL)
	for _, client := range c.clients {
		client.Close()
	}
	c.clients = nil
}

// connect returns a client for the given members, or for all members if none is given. The client
// logs in as root if authentication is enabled.
func (c *Cluster) connect(members ...*Member) *etcd.Client { return c.connectAs("root", members...) }

func (c *Cluster) connectAs(user string, members ...*Member) (client *etcd.Client) {
	if len(members) == 0 {
		members = c.members
	}
	// With gRPC's default backoff, a member that was down for a while is not dialled again for
	// seconds, which would mask the real length of its pause.
	retry := grpc.WithConnectParams(grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1, MaxDelay: 50 * time.Millisecond},
		MinConnectTimeout: 5 * time.Second,
	})
	config := etcd.Config{Logger: zap.NewNop(), DialTimeout: 2 * time.Second, DialOptions: []grpc.DialOption{retry}}
	for _, member := range members {
		config.Endpoints = append(config.Endpoints, member.client)
	}
	if c.hasUsers {
		config.Username, config.Password = user, user
	}
	eventually("connecting", func() (err error) {
		client, err = etcd.New(config)
		return err
	})
	c.clients = append(c.clients, client)
	return client
}

func within(limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	time.AfterFunc(limit, cancel)
	return ctx
}

func soon() context.Context { return within(20 * time.Second) }

// leader waits until a running member is the leader, and returns that member.
func (c *Cluster) leader() (leader *Member) {
	eventually("a leader", func() error {
		for _, member := range c.members {
			if !member.isRunning() {
				continue
			}
			status, err := c.connect(member).Status(within(time.Second), member.client)
			if err == nil && status.Leader == status.Header.MemberId {
				leader = member
				return nil
			}
		}
		return errors.New("none leads")
	})
	return leader
}

// others returns all members except the given ones.
func (c *Cluster) others(some ...*Member) []*Member {
	return slices.DeleteFunc(slices.Clone(c.members), func(member *Member) bool { return slices.Contains(some, member) })
}

func (m *Member) walFlags() []string {
	if !m.cluster.hasWalDir {
		return nil
	}
	return []string{"--wal-dir", m.dataDir + ".wal"}
}

func (m *Member) start(isTenure bool) {
	c, state := m.cluster, "new"
	if m.joins {
		state = "existing"
	}
	words := slices.Concat([]string{"--name", m.name, "--data-dir", m.dataDir, "--listen-client-urls", m.client,
		"--advertise-client-urls", m.client, "--listen-peer-urls", m.peer, "--initial-advertise-peer-urls", m.peer,
		"--initial-cluster", c.initialCluster(), "--initial-cluster-state", state}, m.walFlags(), c.flags, m.flags)
	process := exec.Command(*etcdBinary, words...)
	if isTenure {
		process = exec.Command(*tenureBinary, append([]string{"serve"}, words...)...)
	}
	log := must(os.OpenFile(c.path(m.name+".log"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600))
	defer log.Close()
	process.Stdout, process.Stderr = log, log
	must(0, process.Start())
	exited := make(chan struct{})
	m.process, m.exited, m.isTenure = process, exited, isTenure
	go func() {
		process.Wait()
		close(exited)
	}()
}

func (m *Member) isRunning() bool {
	select {
	case <-m.exited:
		return false
	default:
		return m.process != nil
	}
}

func (m *Member) signal(signal syscall.Signal) {
	if m.isRunning() {
		m.process.Process.Signal(signal)
	}
}

func (m *Member) wait() {
	if m.process != nil {
		select {
		case <-m.exited:
		case <-time.After(time.Minute):
			check(false, "%s does not exit", m.name)
		}
	}
}

func (m *Member) stop(signal syscall.Signal) {
	m.signal(signal)
	m.wait()
}

// awaitReady waits until the member serves a linearizable read.
func (m *Member) awaitReady() {
	client := m.cluster.connect(m)
	defer client.Close()
	eventually(m.name+" serves", func() error {
		check(m.isRunning(), "%s has exited", m.name)
		_, err := client.Get(within(time.Second), "ready")
		return err
	})
}

// replace stops the member gracefully, restarts it as Tenure or as etcd, and waits until it serves.
func (m *Member) replace(isTenure bool) {
	m.stop(syscall.SIGTERM)
	m.start(isTenure)
	m.awaitReady()
}

func (m *Member) log() string {
	text, _ := os.ReadFile(m.cluster.path(m.name + ".log"))
	return string(text)
}

func (m *Member) awaitLog(text string) {
	eventually(m.name+" logs "+text, func() error {
		if !strings.Contains(m.log(), text) {
			return errors.New("it does not")
		}
		return nil
	})
}

func (m *Member) hasSwitched() bool {
	return strings.Contains(m.log(), "switched to Tenure's protocol")
}
