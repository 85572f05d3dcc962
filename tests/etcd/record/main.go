// Record runs operations on a real etcd and records its responses as test vectors, against which
// server/store is tested. tests/etcd/vectors.py starts etcd, and runs this program.
//
// A vector file has a line for each operation, followed by a line with the response, which begins
// with "> ". Lines that begin with # are kept. Replaying a file ignores its responses and writes
// new ones, so to begin a new file, write only the operations.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func main() {
	address := flag.String("address", "", "the client address of a new etcd, as host:port")
	replay := flag.String("replay", "", "a vector file whose operations are run again")
	random := flag.Uint64("random", 0, "the seed of random operations")
	steps := flag.Int("steps", 1000, "how many random operations")
	out := flag.String("out", "", "the vector file to write; that of -replay if not given")
	flag.Parse()
	if *out == "" {
		*out = *replay
	}

	etcd := &server{address: *address}
	check(etcd.connect())

	vector := &vector{etcd: etcd}
	if *replay != "" {
		vector.replay(*replay)
	} else {
		vector.random(*random, *steps)
	}
	check(os.WriteFile(*out, []byte(vector.text.String()), 0o644))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// vector is a vector file being written.
type vector struct {
	etcd *server
	text strings.Builder
	// revision is etcd's current revision, near which the random operations choose theirs.
	revision int64
}

func (v *vector) replay(path string) {
	text, err := os.ReadFile(path)
	check(err)
	for _, line := range strings.Split(strings.TrimSuffix(string(text), "\n"), "\n") {
		switch {
		case strings.HasPrefix(line, "> "):
		case line == "" || strings.HasPrefix(line, "#"):
			fmt.Fprintln(&v.text, line)
		default:
			v.run(line)
		}
	}
}

func (v *vector) run(line string) {
	answer, err := v.ask(&words{strings.Fields(line)})
	if err != nil {
		answer = renderError(err)
	}
	fmt.Fprintf(&v.text, "%s\n> %s\n", line, answer)
}

func (v *vector) ask(w *words) (string, error) {
	ctx := context.Background()
	kv, maintenance := pb.NewKVClient(v.etcd.conn), pb.NewMaintenanceClient(v.etcd.conn)
	switch kind := w.next(); kind {
	case "put":
		r, err := kv.Put(ctx, parsePut(w.arguments()))
		if err != nil {
			return "", err
		}
		v.revision = r.Header.Revision
		return renderPut(r), nil
	case "del":
		r, err := kv.DeleteRange(ctx, parseDelete(w.arguments()))
		if err != nil {
			return "", err
		}
		v.revision = r.Header.Revision
		return renderDelete(r), nil
	case "range":
		r, err := kv.Range(ctx, parseRange(w.arguments()))
		if err != nil {
			return "", err
		}
		return renderRange(r), nil
	case "txn":
		r, err := kv.Txn(ctx, parseTxn(w))
		if err != nil {
			return "", err
		}
		v.revision = r.Header.Revision
		return renderTxn(r), nil
	case "compact":
		// A physical compaction responds only after the old revisions are removed, so that later
		// hashes are computed on the compacted store.
		r, err := kv.Compact(ctx, &pb.CompactionRequest{Revision: number(w.arguments()["rev"]), Physical: true})
		if err != nil {
			return "", err
		}
		return fmt.Sprintf("compact rev=%d", r.Header.Revision), nil
	case "hashkv":
		r, err := maintenance.HashKV(ctx, &pb.HashKVRequest{Revision: number(w.arguments()["rev"])})
		if err != nil {
			return "", err
		}
		return renderHashKV(r), nil
	case "restart":
		// A restart clears etcd's cache of the hashes that its compactions have computed.
		check(v.etcd.restart())
		return "restart", nil
	default:
		panic(fmt.Sprintf("%q is no operation", kind))
	}
}
