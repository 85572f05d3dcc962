package main

// This file has the bulk operations: filling the store, listing all keys, and capturing and
// replaying a history.

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"iter"
	"log"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
)

const (
	putsInFlight = 64
	// The number of keys in one page of a list, as in Kubernetes.
	pageKeys = 500
	// One in this many of the captured pods serves as a template for generated values.
	sampleStep = 13
)

// A long hexadecimal number, such as a UID or a container id.
var longID = regexp.MustCompile(`[[:xdigit:]-]{32,}`)

func randomValues(size int) func() string {
	return func() string { return randomValue(size) }
}

func fill(clients pool, keys int, value func() string) {
	putAll(clients, func(yield func(key, value string) bool) {
		for index := range keys {
			if !yield(keyName(index), value()) {
				return
			}
		}
	})
}

func putAll(clients pool, pairs iter.Seq2[string, string]) {
	type pair struct{ key, value string }
	queue := make(chan pair)
	var writers sync.WaitGroup
	for number := range putsInFlight {
		writers.Go(func() {
			for it := range queue {
				put(clients.inTurn(number), it.key, it.value)
			}
		})
	}
	for key, value := range pairs {
		queue <- pair{key, value}
	}
	close(queue)
	writers.Wait()
}

// list reads all keys at one revision, with a pause between the pages. It returns the number of
// keys and the total size of their values.
func list(kv etcd.KV, pause time.Duration) (keys, valueBytes int) {
	toEnd := etcd.WithRange(etcd.GetPrefixRangeEnd(prefix))
	start := prefix
	var revision int64
	for {
		page := get(kv, start, toEnd, etcd.WithLimit(pageKeys), etcd.WithRev(revision))
		keys += len(page.Kvs)
		for _, pair := range page.Kvs {
			valueBytes += len(pair.Value)
		}
		if !page.More {
			return keys, valueBytes
		}
		start = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
		if revision == 0 {
			revision = page.Header.Revision
		}
		time.Sleep(pause)
	}
}

// capture saves every put in the store's history to a file. Each key and each value is preceded by
// its length, in four little-endian bytes.
func capture(client *etcd.Client, path string) {
	end := put(client, "end", "").Header.Revision
	watch := client.Watch(client.Ctx(), "", etcd.WithPrefix(), etcd.WithRev(1))
	file := must(os.Create(path))
	out := bufio.NewWriter(file)
	for {
		for _, event := range nextEvents(watch) {
			if event.Kv.ModRevision == end {
				check(out.Flush())
				check(file.Close())
				return
			}
			if event.Type == etcd.EventTypePut {
				writeField(out, event.Kv.Key)
				writeField(out, event.Kv.Value)
			}
		}
	}
}

func writeField(out io.Writer, field []byte) {
	check(binary.Write(out, binary.LittleEndian, uint32(len(field))))
	must(out.Write(field))
}

func readField(input io.Reader) string {
	var length uint32
	check(binary.Read(input, binary.LittleEndian, &length))
	field := make([]byte, length)
	must(io.ReadFull(input, field))
	return string(field)
}

// captured returns the keys and values that `capture` has saved.
func captured(path string) iter.Seq2[string, string] {
	return func(yield func(key, value string) bool) {
		file := must(os.Open(path))
		defer file.Close()
		input := bufio.NewReader(file)
		for {
			_, err := input.Peek(1)
			if err == io.EOF || !yield(readField(input), readField(input)) {
				return
			}
		}
	}
}

// podVariants returns a generator of values. Each is a random pod from a captured history, with new
// random digits in its ids.
func podVariants(path string) func() string {
	type template struct {
		value  []byte
		digits []int
	}
	var templates []template
	pods := 0
	for key, value := range captured(path) {
		if !strings.HasPrefix(key, "/registry/pods/") {
			continue
		}
		if pods%sampleStep == 0 {
			templates = append(templates, template{[]byte(value), idDigits([]byte(value))})
		}
		pods++
	}
	if pods == 0 {
		log.Fatalf("%s has no pods", path)
	}
	return func() string {
		pod := templates[rand.IntN(len(templates))]
		value := slices.Clone(pod.value)
		for _, at := range pod.digits {
			value[at] = "0123456789abcdef"[rand.IntN(16)]
		}
		return string(value)
	}
}

// idDigits returns the positions of the digits of all long ids in a value. It skips image digests,
// because they are the same in all pods of a workload.
func idDigits(value []byte) (positions []int) {
	for _, span := range longID.FindAllIndex(value, -1) {
		if bytes.HasSuffix(value[:span[0]], []byte("sha256:")) {
			continue
		}
		for at := span[0]; at < span[1]; at++ {
			if value[at] != '-' {
				positions = append(positions, at)
			}
		}
	}
	return positions
}
