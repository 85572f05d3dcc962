package main

// This file has the clients of etcd's protocol, with mutual TLS and a login.

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	etcd "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// The number of operations that a transaction may have by default.
const maxOps = 128

var tlsConfig = sync.OnceValue(func() *tls.Config {
	file := func(name string) string { return filepath.Join(os.Getenv("CERTIFICATES"), name) }
	files := transport.TLSInfo{
		TrustedCAFile: file("ca.crt"), CertFile: file("leaf.crt"), KeyFile: file("leaf.key"),
	}
	return must(files.ClientConfig())
})

// The context with the token that the heavy user's clients share, as behind a proxy.
var heavy = sync.OnceValue(func() context.Context { return logIn("heavy") })

// The context for the keys of a load's preparation. For other users than root, etcd checks each put
// with a lease against all keys of that lease, which takes minutes.
var root = sync.OnceValue(func() context.Context { return logIn("root") })

func logIn(user string) context.Context {
	client := connect(members[0], heavyHost, 0)
	defer client.Close()
	ctx := context.Background()
	token := must(client.Authenticate(ctx, user, password)).Token
	return metadata.AppendToOutgoingContext(ctx, "token", token)
}

// within returns a context of the heavy user with a deadline.
func within(timeout time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(heavy(), timeout)
	time.AfterFunc(timeout+time.Second, cancel)
	return ctx
}

func usual() context.Context { return within(patience) }

func dialer(host string) *net.Dialer {
	return &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(host)}}
}

// A slowLink is a connection that receives at a limited rate.
type slowLink struct {
	net.Conn
	bytesPerSecond int
}

func (link slowLink) Read(buffer []byte) (int, error) {
	size, err := link.Conn.Read(buffer)
	time.Sleep(time.Duration(size) * time.Second / time.Duration(link.bytesPerSecond))
	return size, err
}

// connect returns a client at `host`, which receives at `bytesPerSecond` unless that is 0.
func connect(address, host string, bytesPerSecond int) *etcd.Client {
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := dialer(host).DialContext(ctx, "tcp", address)
		if err != nil || bytesPerSecond == 0 {
			return conn, err
		}
		// A large buffer would take the whole response at once.
		return slowLink{conn, bytesPerSecond}, conn.(*net.TCPConn).SetReadBuffer(64 << 10)
	}
	return must(etcd.New(etcd.Config{
		Endpoints:   []string{address},
		TLS:         tlsConfig(),
		Logger:      zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)},
	}))
}

// client returns an established connection of the heavy user to the run's member.
func (r run) client() *etcd.Client {
	client := connect(members[r.member], heavyHost, 0)
	must(client.Get(usual(), r.prefix))
	return client
}

func (r run) key(n int) string { return fmt.Sprintf("%s/%08d", r.prefix, n) }

// fill puts the keys from `first` until `end`.
func (r run) fill(c *etcd.Client, first, end int, value string, options ...etcd.OpOption) {
	spread((end-first+maxOps-1)/maxOps, 8, func(batch int) {
		from := first + batch*maxOps
		puts := r.puts(from, min(from+maxOps, end), value, options...)
		must(c.Txn(root()).Then(puts...).Commit())
	})
}

func (r run) puts(first, end int, value string, options ...etcd.OpOption) (puts []etcd.Op) {
	for n := first; n < end; n++ {
		puts = append(puts, etcd.OpPut(r.key(n), value, options...))
	}
	return puts
}

// list reads all keys of the run, and checks their number.
func (r run) list(ctx context.Context, c *etcd.Client, expected int) error {
	response, err := c.Get(ctx, r.prefix+"/", etcd.WithPrefix())
	if err == nil && len(response.Kvs) != expected {
		return errors.New("the list is incomplete")
	}
	return err
}

// leases grants `total` leases, each with `keys` keys.
func (r run) leases(c *etcd.Client, total, keys int) []etcd.LeaseID {
	ids := make([]etcd.LeaseID, total)
	spread(total, max(1, 256/max(keys, 1)), func(n int) {
		ids[n] = must(c.Grant(usual(), 3600)).ID
		r.fill(c, n*keys, (n+1)*keys, "v", etcd.WithLease(ids[n]))
	})
	return ids
}

func randomValue(size int) string {
	value := make([]byte, size)
	must(rand.Read(value))
	return string(value)
}

func etcdWriter(address string) func() error {
	client, ctx := connect(address, lightHost, 0), logIn("light")
	return func() error { return errorOf(client.Put(ctx, "/light/key", "value")) }
}

// probeEtcd asks like a kubelet, on a new connection.
func probeEtcd(address string) error {
	client := http.Client{Timeout: patience, Transport: &http.Transport{
		DialContext: dialer(probeHost).DialContext, TLSClientConfig: tlsConfig(), DisableKeepAlives: true,
	}}
	response, err := client.Get("https://" + address + "/readyz")
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New("a probe has failed")
	}
	return nil
}
