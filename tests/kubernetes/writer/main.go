// Writer puts new keys with etcd's stock client until it is killed. For each acknowledged put, it
// prints the key, the revision and the time in Unix milliseconds. A key's value is the key itself.
//
// It takes etcdctl's connection flags, and the prefix of the keys as its argument.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

func main() {
	config := clientv3.Config{
		DialTimeout:          5 * time.Second,
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: 3 * time.Second,
		// With gRPC's default of two minutes, a pause would measure the client's backoff.
		DialOptions: []grpc.DialOption{grpc.WithBackoffMaxDelay(time.Second)},
		Logger:      zap.NewNop(),
	}
	var files transport.TLSInfo
	endpoint := flag.String("endpoints", "", "the URL of the service")
	flag.StringVar(&files.TrustedCAFile, "cacert", "", "the CA of the server's certificate")
	flag.StringVar(&files.CertFile, "cert", "", "the client's certificate")
	flag.StringVar(&files.KeyFile, "key", "", "the client's key")
	flag.StringVar(&config.Username, "user", "", "the user")
	flag.StringVar(&config.Password, "password", "", "the user's password")
	flag.Parse()
	config.Endpoints = []string{*endpoint}
	if files.TrustedCAFile != "" {
		var err error
		if config.TLS, err = files.ClientConfig(); err != nil {
			log.Fatal(err)
		}
	}

	client, err := clientv3.New(config)
	for err != nil {
		log.Print(err)
		time.Sleep(time.Second)
		client, err = clientv3.New(config)
	}
	for number := 0; ; number++ {
		key := fmt.Sprint(flag.Arg(0), number)
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		response, err := client.Put(ctx, key, key)
		cancel()
		if err != nil {
			log.Print(err)
		} else {
			fmt.Println(key, response.Header.Revision, time.Now().UnixMilli())
		}
		time.Sleep(200 * time.Millisecond)
	}
}
