// Isolation has the clients of `bench/run isolation`, which starts the cluster and judges the
// results. It runs only against Tenure on loopback.
//
//	isolation list SEED COUNT
//	    describes the loads, with COUNT random ones
//	isolation quiet PORTS MODE WATCHES
//	    acts as the quiet user, who also keeps WATCHES idle watches at two members
//	isolation noisy PORTS MODE LOAD SECONDS
//	    prepares the data of a load, and runs it
//	isolation entries PORTS
//	    measures the most expensive legal entries
//
// PORTS has the client port and the ZooKeeper port of each member, the leader first. Both users
// print a line when they are ready, and begin when they read one. The quiet user ends when its
// input is closed. Each command finally prints one line of JSON.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"
	"google.golang.org/grpc"
)

// The modes: users with the limits of tenants.md, users without limits, and no authentication.
const limits, users, hosts = "limits", "users", "hosts"

// The password of each user.
const password = "secret"

// A member is the addresses of one server.
type member struct{ etcd, zookeeper string }

var (
	members  []member
	hasUsers bool
	input    = bufio.NewReader(os.Stdin)
)

func main() {
	log.SetFlags(log.Lshortfile)
	command, arguments := os.Args[1], os.Args[2:]
	if command != "list" {
		members = parseMembers(arguments[0])
		hasUsers = len(arguments) > 1 && arguments[1] != hosts
	}
	var result any
	switch command {
	case "list":
		all := loads
		for offset := range number(arguments[1]) {
			all = append(all, randomLoad(number(arguments[0])+offset))
		}
		result = all
	case "quiet":
		result = runQuiet(number(arguments[2]))
	case "noisy":
		result = runNoisy(findLoad(arguments[2]), time.Duration(number(arguments[3]))*time.Second)
	case "entries":
		result = measureEntries()
	default:
		log.Fatalf("there is no command %s", command)
	}
	check(json.NewEncoder(os.Stdout).Encode(result))
}

func parseMembers(text string) (parsed []member) {
	for pair := range strings.SplitSeq(text, ",") {
		etcd, zookeeper, _ := strings.Cut(pair, ":")
		next := member{"127.0.0.1:" + etcd, "127.0.0.1:" + zookeeper}
		// Only Tenure has this metric.
		must(next.metric("tenure_live_bytes"))
		parsed = append(parsed, next)
	}
	return parsed
}

func (m member) metric(name string) (float64, error) {
	client := http.Client{Timeout: 30 * time.Second}
	response, err := client.Get("http://" + m.etcd + "/metrics")
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	for lines := bufio.NewScanner(response.Body); lines.Scan(); {
		if value, found := strings.CutPrefix(lines.Text(), name+" "); found {
			return strconv.ParseFloat(value, 64)
		}
	}
	return 0, fmt.Errorf("%s has no metric %s", m.etcd, name)
}

// awaitStart reports that the preparation is done, and waits for the signal to begin.
func awaitStart() {
	fmt.Println(`"ready"`)
	must(input.ReadString('\n'))
}

// A dialer opens a connection to an address.
type dialer func(ctx context.Context, address string) (net.Conn, error)

// from returns a dialer with the given source address, which the members see as a host.
func from(host string) dialer {
	bound := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(host)}}
	return func(ctx context.Context, address string) (net.Conn, error) {
		return bound.DialContext(ctx, "tcp", address)
	}
}

func (dial dialer) option() grpc.DialOption { return grpc.WithContextDialer(dial) }

type silent struct{}

func (silent) Printf(string, ...any) {}

// session opens a ZooKeeper session. If the mode has users, it claims the identity `digest`.
func (dial dialer) session(m member, timeout time.Duration, digest string) *zk.Conn {
	adapted := func(_, address string, _ time.Duration) (net.Conn, error) {
		return dial(context.Background(), address)
	}
	conn, _, err := zk.Connect(
		[]string{m.zookeeper}, timeout, zk.WithLogger(silent{}), zk.WithDialer(adapted))
	check(err)
	if hasUsers {
		check(conn.AddAuth("digest", []byte(digest)))
	}
	return conn
}

func concurrently(count int, run func(number int)) {
	var group sync.WaitGroup
	for number := range count {
		group.Go(func() { run(number) })
	}
	group.Wait()
}

func milliseconds(duration time.Duration) float64 { return duration.Seconds() * 1000 }

func number(text string) int { return must(strconv.Atoi(text)) }

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// errorOf drops the result of a call.
func errorOf[T any](_ T, err error) error { return err }
