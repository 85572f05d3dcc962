package main

// This file builds and sends the requests of the unusual loads.

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"
)

// encoded returns a message that takes next to no time to send.
func encoded(data []byte) proto.Message {
	message := &emptypb.Empty{}
	message.ProtoReflect().SetUnknown(data)
	return message
}

func just(message proto.Message) func() proto.Message { return func() proto.Message { return message } }

// fields describes a message by the values of its fields 1, 2 and so on.
func fields(values ...any) func() proto.Message {
	var data []byte
	for index, value := range values {
		field := protowire.Number(index + 1)
		switch value := value.(type) {
		case int:
			data = protowire.AppendVarint(protowire.AppendTag(data, field, protowire.VarintType), uint64(value))
		case string:
			data = protowire.AppendString(protowire.AppendTag(data, field, protowire.BytesType), value)
		}
	}
	return just(encoded(data))
}

// invoke calls any method. It builds and encodes the request only once.
func invoke(method string, build func() proto.Message, options ...grpc.CallOption) action {
	request := sync.OnceValue(func() proto.Message { return encoded(must(proto.Marshal(build()))) })
	return func(c *client, _ int) error {
		return c.Invoke(c.ctx, method, request(), &emptypb.Empty{}, options...)
	}
}

// follow sends one request on a stream, and counts the responses.
func follow(method string, request proto.Message, options ...grpc.CallOption) action {
	return func(c *client, _ int) error {
		kind := &grpc.StreamDesc{ServerStreams: true, ClientStreams: strings.HasSuffix(method, "/Watch")}
		stream, err := c.NewStream(c.ctx, kind, method, options...)
		if err != nil {
			return err
		}
		stream.SendMsg(request)
		return drain(stream)
	}
}

func within(limit time.Duration, act action) action {
	return func(c *client, n int) error {
		ctx, cancel := context.WithTimeout(c.ctx, limit)
		defer cancel()
		return act(&client{ClientConn: c.ClientConn, ctx: ctx}, n)
	}
}

func create(watch *pb.WatchCreateRequest) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: watch}}
}

// tree returns nested transactions with the given numbers of operations on each level.
func tree(widths []int, leaf func(n int) any) *pb.TxnRequest {
	leaves := 0
	var build func(widths []int) any
	build = func(widths []int) any {
		if len(widths) == 0 {
			leaves++
			return leaf(leaves)
		}
		requests := make([]any, widths[0])
		for index := range requests {
			requests[index] = build(widths[1:])
		}
		return txn(nil, requests...)
	}
	return build(widths).(*pb.TxnRequest)
}

func shortKey(prefix string, n int) []byte {
	return binary.BigEndian.AppendUint16([]byte(prefix), uint16(n))
}

func deleteIn(prefix string) func(int) any {
	return func(n int) any { return span{key: shortKey(prefix, n)}.delete() }
}

// longKeys puts keys of 1 MB that differ only at their ends.
func longKeys(count int) action {
	return func(c *client, _ int) error {
		long := strings.Repeat("k", megabyte)
		concurrently(4, func(worker int) {
			for n := worker; n < count; n += 4 {
				check(c.call(&pb.PutRequest{Key: keyAt(fmt.Sprint(large, n/20, long), n)}))
			}
		})
		return nil
	}
}

// manyLeases grants leases that all end at about the same time.
func manyLeases(count int, lifetime time.Duration) action {
	const workers = 500
	return func(c *client, _ int) error {
		end := time.Now().Add(lifetime)
		concurrently(workers, func(int) {
			for range count / workers {
				check(c.call(&pb.LeaseGrantRequest{TTL: int64(time.Until(end).Seconds())}))
			}
		})
		return nil
	}
}

// inSession grants a lease, and sends a request with as many serial numbers as a session keeps.
func inSession(request any) action {
	return func(c *client, _ int) error {
		id, err := c.grant()
		for serial := 1; serial <= 32 && err == nil; serial++ {
			ctx := metadata.AppendToOutgoingContext(c.ctx,
				"tenure-session", fmt.Sprintf("%x", id), "tenure-serial", fmt.Sprint(serial))
			err = (&client{ClientConn: c.ClientConn, ctx: ctx}).call(request)
		}
		return err
	}
}

// distinctWatches watches the gaps between the small keys, at the leader.
func distinctWatches(count int, lifetime time.Duration) action {
	const streams = 8
	return func(c *client, _ int) error {
		concurrently(streams, func(first int) {
			ctx, cancel := context.WithCancel(c.ctx)
			time.AfterFunc(lifetime, cancel)
			stream := must(pb.NewWatchClient(connect(ctx, c.member, 0)).Watch(ctx))
			for sent, created := 0, 0; created < count/streams; created++ {
				for ; sent < min(count/streams, created+window); sent++ {
					key := string(keyAt(small, sent*streams+first))
					check(stream.Send(create(all(key + "/").watch(0))))
				}
				must(stream.Recv())
			}
		})
		return nil
	}
}

// twoLetters returns data that gzip is slow to compress.
func twoLetters(size int) []byte {
	data := randomBytes(size)
	for index := range data {
		data[index] = 'a' + data[index]&1
	}
	return data
}

// cheapGzip compresses each request only once, and takes each response for empty.
type cheapGzip struct{ known sync.Map }

type gzipWriter struct {
	bytes.Buffer
	known *sync.Map
	out   io.Writer
}

func (*cheapGzip) Name() string { return "gzip" }

func (*cheapGzip) Decompress(io.Reader) (io.Reader, error) { return &bytes.Buffer{}, nil }

func (g *cheapGzip) Compress(out io.Writer) (io.WriteCloser, error) {
	return &gzipWriter{known: &g.known, out: out}, nil
}

// Close sends the message. The requests of one load differ in their lengths.
func (w *gzipWriter) Close() error {
	data, isKnown := w.known.Load(w.Len())
	if !isKnown {
		var compressed bytes.Buffer
		writer := gzip.NewWriter(&compressed)
		must(writer.Write(w.Bytes()))
		check(writer.Close())
		data = compressed.Bytes()
		w.known.Store(w.Len(), data)
	}
	return errorOf(w.out.Write(data.([]byte)))
}

// web sends requests with HTTP/1.1, on a connection of its own. Any status counts as a success.
func web(method, path, body string) action {
	return func(c *client, n int) error {
		dial := func(ctx context.Context, _, address string) (net.Conn, error) {
			return noisyHost(0)(ctx, address)
		}
		transport := &http.Transport{DialContext: dial, DisableCompression: true}
		for {
			request := must(http.NewRequest(method, "http://"+c.member.etcd+path, strings.NewReader(body)))
			if sent, _ := metadata.FromOutgoingContext(c.ctx); len(sent["token"]) > 0 {
				request.Header.Set("Authorization", sent["token"][0])
			}
			response, err := transport.RoundTrip(request)
			if err != nil {
				return io.EOF
			}
			io.Copy(io.Discard, response.Body)
			response.Body.Close()
			outcomes.count(nil)
		}
	}
}

func reconnect(c *client, _ int) error {
	conn, err := noisyHost(0)(c.ctx, c.member.etcd)
	if err != nil {
		return err
	}
	defer conn.Close()
	conn.(*net.TCPConn).SetLinger(0)
	io.WriteString(conn, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00")
	return errorOf(conn.Read(make([]byte, 1)))
}

// The requests that the ZooKeeper library cannot send, or not fast enough.
const (
	opExists, opGetData, opGetChildren, opMultiRead    = 3, 4, 8, 22
	opSetData                                          = 5
	opAuth, opSetWatches, opCount, opAddWatch, opClose = 100, 101, 104, 106, -11
)

// frame encodes the values in ZooKeeper's format, with a length prefix.
func frame(values ...any) []byte {
	data := make([]byte, 4)
	for _, value := range values {
		switch value := value.(type) {
		case int:
			data = binary.BigEndian.AppendUint32(data, uint32(value))
		case string:
			data = append(binary.BigEndian.AppendUint32(data, uint32(len(value))), value...)
		default:
			data = must(binary.Append(data, binary.BigEndian, value))
		}
	}
	binary.BigEndian.PutUint32(data, uint32(len(data)-4))
	return data
}

func skipFrame(conn io.Reader) error {
	var length uint32
	if err := binary.Read(conn, binary.BigEndian, &length); err != nil {
		return err
	}
	return errorOf(io.CopyN(io.Discard, conn, int64(length)))
}

func zkOpen(m member) (net.Conn, error) {
	conn, err := noisyHost(0)(context.Background(), m.zookeeper)
	if err != nil {
		return nil, err
	}
	conn.Write(frame(0, int64(0), 40_000, int64(0), string(make([]byte, 16))))
	return conn, skipFrame(conn)
}

// zkRepeat opens a session, and sends the same frames again and again. It counts each round.
func zkRepeat(build func() []byte) action {
	frames := sync.OnceValue(build)
	return func(c *client, _ int) error {
		conn, err := zkOpen(c.member)
		if err != nil {
			return err
		}
		defer conn.Close()
		go func() {
			for buffer := make([]byte, 1<<16); errorOf(conn.Read(buffer)) == nil; {
			}
			conn.Close()
		}()
		for errorOf(conn.Write(frames())) == nil {
			outcomes.count(nil)
			time.Sleep(10 * time.Millisecond)
		}
		return io.EOF
	}
}

func multiRead(op, count int, path func(int) string) func() []byte {
	return func() []byte {
		values := []any{1, opMultiRead}
		for n := range count {
			values = append(values, op, false, -1, path(n), false)
		}
		return frame(append(values, -1, true, -1)...)
	}
}

// betweenWrites reads `count` children with a watch, after a write that they must wait for.
func betweenWrites(count, op int) func() []byte {
	return func() []byte {
		frames := frame(1, opSetData, noisyZnode, "", -1)
		for n := range count {
			frames = append(frames, frame(1, op, child(n), true)...)
		}
		return frames
	}
}

// setWatches waits for the creation of `count` znodes.
func setWatches(count int) func() []byte {
	return func() []byte {
		values := []any{-8, opSetWatches, int64(0), 0, count}
		for n := range count {
			values = append(values, fmt.Sprintf("/%x", n*7919%count))
		}
		return frame(append(values, 0)...)
	}
}

// guardedZnodes creates children with ACLs of nearly 1 MB, of which only the last entry matches.
func guardedZnodes(count int) action {
	return func(*client, int) error {
		var acl []zk.ACL
		for n := range 40_000 {
			address := fmt.Sprintf("1.1.%d.%d", n>>8, n&255)
			acl = append(acl, zk.ACL{Perms: zk.PermAll, Scheme: "ip", ID: address})
		}
		acl = append(acl, zk.WorldACL(zk.PermAll)...)
		values := []any{len(acl)}
		for _, entry := range acl {
			values = append(values, entry.Perms, entry.Scheme, entry.ID)
		}
		encodedACL := frame(values...)[4:]
		conn := must(zkOpen(members[0]))
		defer conn.Close()
		for n := range count {
			must(conn.Write(frame(1, 1, child(n), "", encodedACL, 0)))
			check(skipFrame(conn))
		}
		return nil
	}
}

const depth = 4000

func deepPath(levels int) string { return noisyZnode + strings.Repeat("/a", levels) }

// deepZnodes creates a chain of znodes, and asks for a recursive watch on each at the leader.
func deepZnodes(*client, int) error {
	conn := must(zkOpen(members[0]))
	go func() {
		for level := 1; level <= depth; level++ {
			must(conn.Write(frame(1, 1, deepPath(level), "", 1, zk.PermAll, "world", "anyone", 0)))
		}
		for level := 1; level <= depth; level++ {
			must(conn.Write(frame(1, opAddWatch, deepPath(level), 1)))
		}
	}()
	for range 2 * depth {
		check(skipFrame(conn))
	}
	go io.Copy(io.Discard, conn)
	return nil
}

// setAround sends a multi with `count` changes, which go to the first `children` in turn.
func setAround(count, children int) action {
	var changes []any
	for n := range count {
		changes = append(changes, &zk.SetDataRequest{Path: child(n % children), Version: -1})
	}
	return func(c *client, _ int) error { return errorOf(c.zookeeper.Multi(changes...)) }
}

// watchChildren opens sessions at the leader, each with a persistent watch on `count` children.
func watchChildren(sessions, count, identities int) action {
	return func(*client, int) error {
		for range sessions {
			conn := must(zkOpen(members[0]))
			for n := range identities {
				must(conn.Write(frame(-4, opAuth, 0, "digest", fmt.Sprint("u", n, ":p"))))
			}
			for n := range count {
				must(conn.Write(frame(1, opAddWatch, child(n), 0)))
			}
			for range identities + count {
				check(skipFrame(conn))
			}
			go io.Copy(io.Discard, conn)
		}
		return nil
	}
}

func toggleQuota(c *client, _ int) error {
	const directory = "/zookeeper/quota" + noisyZnode
	acl := zk.WorldACL(zk.PermAll)
	limits, stats := directory+"/zookeeper_limits", directory+"/zookeeper_stats"
	c.zookeeper.Multi(
		&zk.CreateRequest{Path: directory, Acl: acl},
		&zk.CreateRequest{Path: limits, Data: []byte("count=1,bytes=-1"), Acl: acl},
		&zk.CreateRequest{Path: stats, Acl: acl})
	return errorOf(c.zookeeper.Multi(
		&zk.DeleteRequest{Path: limits, Version: -1},
		&zk.DeleteRequest{Path: stats, Version: -1},
		&zk.DeleteRequest{Path: directory, Version: -1}))
}

func closeWithEphemerals(c *client, n int) error {
	conn := noisySession(c.member, 0, noisyDigest)
	defer conn.Close()
	ops := make([]any, 10_000)
	for half := range 2 {
		for index := range ops {
			ops[index] = &zk.CreateRequest{
				Path: child((2*n+half)*len(ops) + index), Flags: zk.FlagEphemeral, Acl: zk.WorldACL(zk.PermAll),
			}
		}
		if _, err := conn.Multi(ops...); err != nil {
			return err
		}
	}
	return nil
}
