// A counter, a lock and an election with etcd's Go client. See docs/start/applications.md.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
)

const (
	usage           = "usage: go run . HOST:PORT[,...] (count TIMES | lock NAME | elect NAME)"
	writers         = 16
	leaseTTLSeconds = 10
)

func main() {
	if len(os.Args) != 4 {
		log.Fatal(usage)
	}
	if err := run(context.Background(), os.Args[1], os.Args[2], os.Args[3]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, endpoints, command, argument string) error {
	client, err := clientv3.New(clientv3.Config{
		Endpoints:   strings.Split(endpoints, ","),
		Username:    os.Getenv("ETCD_USER"),
		Password:    os.Getenv("ETCD_PASSWORD"),
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(confirm)},
	})
	if err != nil {
		return err
	}
	defer client.Close()
	switch command {
	case "count":
		times, err := strconv.ParseInt(argument, 10, 64)
		if err != nil {
			return err
		}
		return count(ctx, client, times)
	case "lock":
		return hold(ctx, client, func(session *concurrency.Session) (fence, error) {
			return lock(ctx, session, argument)
		})
	case "elect":
		return hold(ctx, client, func(session *concurrency.Session) (fence, error) {
			return campaign(ctx, session, argument, fmt.Sprint("process ", os.Getpid()))
		})
	}
	return fmt.Errorf("unknown command %q\n%s", command, usage)
}

// count increments the key "counter" from several goroutines, and prints each new count.
func count(ctx context.Context, client *clientv3.Client, times int64) error {
	group, ctx := errgroup.WithContext(ctx)
	var begun atomic.Int64
	for range writers {
		group.Go(func() error {
			for begun.Add(1) <= times {
				number, err := increment(ctx, client, "counter")
				if err != nil {
					return err
				}
				fmt.Println(number)
			}
			return nil
		})
	}
	return group.Wait()
}

// hold acquires a lock or a leadership, and then writes each line of input to the key "account".
func hold(ctx context.Context, client *clientv3.Client,
	acquire func(*concurrency.Session) (fence, error)) error {
	// A session is a lease that the client keeps alive. Closing it revokes the lease.
	var session *concurrency.Session
	err := retry(ctx, func() (err error) {
		session, err = concurrency.NewSession(client, concurrency.WithTTL(leaseTTLSeconds))
		return err
	})
	if err != nil {
		return err
	}
	defer session.Close()
	held, err := acquire(session)
	if err != nil {
		return err
	}
	fmt.Println("token", held.token)
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		if err := guardedPut(ctx, client, held, "account", lines.Text()); err != nil {
			return err
		}
		fmt.Println("wrote", lines.Text())
	}
	return lines.Err()
}
