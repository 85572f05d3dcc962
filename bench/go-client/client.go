package main

// This file has the connections, the keys and the requests that all loads share.

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	etcd "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	connections = 8
	// The common prefix of all generated keys.
	prefix = "/registry/pods/namespace-"
	// The number of keys that the closed loops and the bursts use.
	loadKeys = 10_240
	// Without a timeout, the client would wait for a dead server forever.
	timeout = time.Minute
)

// The logger of all clients. Each would otherwise allocate one of half a megabyte.
var logger = must(zap.NewProduction())

func connect(endpoint string) *etcd.Client {
	config := etcd.Config{Endpoints: []string{endpoint}, Logger: logger, Token: os.Getenv("TOKEN")}
	if directory := os.Getenv("CERTIFICATES"); directory != "" {
		files := transport.TLSInfo{
			TrustedCAFile: filepath.Join(directory, "ca.crt"),
			CertFile:      filepath.Join(directory, "leaf.crt"),
			KeyFile:       filepath.Join(directory, "leaf.key"),
		}
		config.TLS = must(files.ClientConfig())
	}
	return must(etcd.New(config))
}

// A pool is a list of clients, each of which has one connection.
type pool []*etcd.Client

func connectPool(endpoints []string, size int) (clients pool) {
	for number := range size {
		clients = append(clients, connect(endpoints[number%len(endpoints)]))
	}
	return clients
}

// inTurn returns the client for a request or a goroutine with the given number.
func (clients pool) inTurn(number int) *etcd.Client { return clients[number%len(clients)] }

func concurrently(count int, run func(number int)) {
	var group sync.WaitGroup
	for number := range count {
		group.Go(func() { run(number) })
	}
	group.Wait()
}

func keyName(index int) string {
	return fmt.Sprintf("%s%04d/pod-%09d", prefix, index/1000, index)
}

func randomValue(size int) string {
	value := make([]byte, size)
	must(rand.Read(value))
	return string(value)
}

func do(kv etcd.KV, request etcd.Op) etcd.OpResponse {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return must(kv.Do(ctx, request))
}

func put(kv etcd.KV, key, value string) *etcd.PutResponse {
	return do(kv, etcd.OpPut(key, value)).Put()
}

func get(kv etcd.KV, key string, options ...etcd.OpOption) *etcd.GetResponse {
	return do(kv, etcd.OpGet(key, options...)).Get()
}

func getExisting(kv etcd.KV, key string, options ...etcd.OpOption) {
	if get(kv, key, options...).Count != 1 {
		log.Fatalf("the key %s is missing", key)
	}
}

// compareAndPut returns the transaction with which kube-apiserver updates a key: it puts the value
// if the key's mod_revision has the relation `operator` to `revision`, and otherwise gets the key.
func compareAndPut(key, value, operator string, revision int64) etcd.Op {
	condition := []etcd.Cmp{etcd.Compare(etcd.ModRevision(key), operator, revision)}
	return etcd.OpTxn(condition, []etcd.Op{etcd.OpPut(key, value)}, []etcd.Op{etcd.OpGet(key)})
}

// putIf sends a compareAndPut whose comparison must hold. It returns the new revision.
func putIf(kv etcd.KV, key, value, operator string, revision int64) int64 {
	response := do(kv, compareAndPut(key, value, operator, revision)).Txn()
	if !response.Succeeded {
		log.Fatalf("the mod_revision of %s is not %s %d", key, operator, revision)
	}
	return response.Header.Revision
}

// startWatchers makes each client watch all generated keys, until the program ends.
func startWatchers(clients pool, options ...etcd.OpOption) {
	for _, client := range clients {
		watch := client.Watch(client.Ctx(), "/registry/", append(options, etcd.WithPrefix())...)
		go func() {
			for {
				nextEvents(watch)
			}
		}()
	}
}

// nextEvents waits for the next response of a watch, and returns its events.
func nextEvents(watch etcd.WatchChan) []*etcd.Event {
	select {
	case response, isOpen := <-watch:
		check(response.Err())
		if !isOpen {
			log.Fatal("a watch has ended")
		}
		return response.Events
	case <-time.After(timeout):
		log.Fatal("a watch has timed out")
		return nil
	}
}
