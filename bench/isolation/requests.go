package main

// This file has the requests and actions for keys, leases and users, and the data that they need.

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcd "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"
)

const (
	megabyte = 1_000_000
	// The most operations or comparisons in a transaction.
	maxOps = 128
	// The number of keys that the quota of tenants.md allows.
	manyKeys = 100_000
	// The directories of the small keys, and of the large values.
	small, large = "/noisy/small/", "/noisy/large/"
	hotKey       = "/noisy/hot"
)

func randomBytes(size int) []byte {
	data := make([]byte, size)
	rand.Read(data)
	return data
}

// document returns text that compresses about as well as JSON does.
func document(size int) (text []byte) {
	for len(text) < size {
		text = fmt.Appendf(text, `{"name":"pod-%d","phase":"Running"},`, mathrand.Uint32())
	}
	return text[:size]
}

func keyAt(directory string, index int) []byte {
	return fmt.Appendf(nil, "%s%07d", directory, index)
}

// A span is a range of keys, or a single key if it has no end.
type span struct{ key, end []byte }

func single(key string) span { return span{key: []byte(key)} }

func all(prefix string) span { return span{[]byte(prefix), []byte(etcd.GetPrefixRangeEnd(prefix))} }

func some(directory string, first, count int) span {
	return span{keyAt(directory, first), keyAt(directory, first+count)}
}

func (s span) get() *pb.RangeRequest { return &pb.RangeRequest{Key: s.key, RangeEnd: s.end} }

func (s span) sorted() *pb.RangeRequest {
	request := s.get()
	request.SortTarget, request.SortOrder = pb.RangeRequest_VALUE, pb.RangeRequest_DESCEND
	request.Limit = 10
	return request
}

func (s span) delete() *pb.DeleteRangeRequest {
	return &pb.DeleteRangeRequest{Key: s.key, RangeEnd: s.end}
}

// compareVersions returns comparisons that hold for every key, and so have to look at each.
func (s span) compareVersions(count int) []*pb.Compare {
	return slices.Repeat([]*pb.Compare{{
		Key: s.key, RangeEnd: s.end, Target: pb.Compare_VERSION, Result: pb.Compare_GREATER,
		TargetUnion: &pb.Compare_Version{Version: -1},
	}}, count)
}

// compareValues returns comparisons that hold for every `document`.
func (s span) compareValues(count int) []*pb.Compare {
	return slices.Repeat([]*pb.Compare{{
		Key: s.key, RangeEnd: s.end, Target: pb.Compare_VALUE, Result: pb.Compare_GREATER,
		TargetUnion: &pb.Compare_Value{Value: []byte("0")},
	}}, count)
}

func put(key string, size int) *pb.PutRequest {
	return &pb.PutRequest{Key: []byte(key), Value: randomBytes(size)}
}

// This delete changes nothing, but makes its transaction go through the log.
var idleDelete = single("/noisy/missing").delete()

func txn(comparisons []*pb.Compare, requests ...any) *pb.TxnRequest {
	result := &pb.TxnRequest{Compare: comparisons}
	for _, request := range requests {
		op := &pb.RequestOp{}
		switch request := request.(type) {
		case *pb.RangeRequest:
			op.Request = &pb.RequestOp_RequestRange{RequestRange: request}
		case *pb.PutRequest:
			op.Request = &pb.RequestOp_RequestPut{RequestPut: request}
		case *pb.DeleteRangeRequest:
			op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: request}
		case *pb.TxnRequest:
			op.Request = &pb.RequestOp_RequestTxn{RequestTxn: request}
		}
		result.Success = append(result.Success, op)
	}
	return result
}

// puts returns a transaction that puts consecutive keys, with the other fields of `like`.
func puts(directory string, first, count int, like *pb.PutRequest) *pb.TxnRequest {
	requests := make([]any, count)
	for index := range requests {
		requests[index] = &pb.PutRequest{
			Key: keyAt(directory, first+index), Value: like.Value, Lease: like.Lease,
			IgnoreValue: like.IgnoreValue, PrevKv: like.PrevKv,
		}
	}
	return txn(nil, requests...)
}

// copies returns a small transaction that gives each of the first large values a new version.
func copies(count int) *pb.TxnRequest {
	return puts(large, 0, count, &pb.PutRequest{IgnoreValue: true})
}

func methodOf(request any) string {
	switch request.(type) {
	case *pb.RangeRequest:
		return "/etcdserverpb.KV/Range"
	case *pb.PutRequest:
		return "/etcdserverpb.KV/Put"
	case *pb.DeleteRangeRequest:
		return "/etcdserverpb.KV/DeleteRange"
	case *pb.TxnRequest:
		return "/etcdserverpb.KV/Txn"
	case *pb.LeaseGrantRequest:
		return "/etcdserverpb.Lease/LeaseGrant"
	case *pb.LeaseRevokeRequest:
		return "/etcdserverpb.Lease/LeaseRevoke"
	case *pb.AuthRoleAddRequest:
		return "/etcdserverpb.Auth/RoleAdd"
	case *pb.AuthenticateRequest:
		return "/etcdserverpb.Auth/Authenticate"
	}
	panic(request)
}

// call sends a request. To save CPU time, it does not decode the fields of the response.
func (c *client) call(request any) error {
	return c.Invoke(c.ctx, methodOf(request), request, &emptypb.Empty{})
}

// begin sends a request, and does not read the response.
func (c *client) begin(ctx context.Context, request any) (grpc.ClientStream, error) {
	stream, err := c.NewStream(ctx, &grpc.StreamDesc{}, methodOf(request))
	if err != nil {
		return nil, err
	}
	return stream, stream.SendMsg(request)
}

// send sends the requests in turn.
func send(requests ...any) action {
	return func(c *client, n int) error { return c.call(requests[n%len(requests)]) }
}

// sendUnread waits for the response to begin, and never reads it.
func sendUnread(request any) action {
	return func(c *client, _ int) error {
		stream, err := c.begin(c.ctx, request)
		if err != nil {
			return err
		}
		if header, _ := stream.Header(); header == nil {
			return stream.RecvMsg(&emptypb.Empty{})
		}
		return nil
	}
}

// occupy opens the given number of connections from each host, and leaves a response unread on
// each. It proceeds in order, so that each host can take half of what the earlier ones have left.
func occupy(request any, connections ...int) action {
	return func(c *client, n int) error {
		for host, count := range connections {
			for range count {
				hasBegun := make(chan struct{})
				go func() {
					outcomes.count(sendUnread(request)(connect(c.ctx, c.member, host), n))
					close(hasBegun)
				}()
				select {
				case <-hasBegun:
				case <-time.After(25 * time.Millisecond):
				}
			}
		}
		return nil
	}
}

// sendAndCancel cancels a request after 1 to 8 ms. Sooner, the library might not have sent it.
func sendAndCancel(request any) action {
	return func(c *client, n int) error {
		ctx, cancel := context.WithCancel(c.ctx)
		defer cancel()
		_, err := c.begin(ctx, request)
		time.Sleep(time.Duration(1+n%8) * time.Millisecond)
		return err
	}
}

func after(delay time.Duration, act action) action {
	return func(c *client, n int) error {
		time.Sleep(delay)
		return act(c, n)
	}
}

// createNext creates the next batch of small keys, and starts again after `manyKeys`.
func createNext(c *client, n int) error {
	return c.call(puts(small, n%(manyKeys/maxOps)*maxOps, maxOps, &pb.PutRequest{}))
}

func (c *client) fill(directory string, count int, like *pb.PutRequest) error {
	const workers = 8
	batch := max(1, min(maxOps, megabyte/(1+len(like.Value))))
	failures := make([]error, workers)
	concurrently(workers, func(worker int) {
		for at := worker * batch; at < count && failures[worker] == nil; at += workers * batch {
			failures[worker] = c.call(puts(directory, at, min(batch, count-at), like))
		}
	})
	return firstError(failures)
}

func firstError(failures []error) error {
	for _, err := range failures {
		if err != nil {
			return err
		}
	}
	return nil
}

// keys puts `count` keys with values of `size` bytes.
func keys(directory string, count, size int) action {
	return func(c *client, _ int) error {
		return c.fill(directory, count, &pb.PutRequest{Value: document(size)})
	}
}

// checkpoint writes until each member has finished a checkpoint, which moves large values to files.
func checkpoint(c *client, _ int) error {
	const metric = "etcd_debugging_snap_save_total_duration_seconds_count"
	var before []float64
	for _, m := range members {
		before = append(before, must(m.metric(metric)))
	}
	deadline := time.Now().Add(time.Minute)
	for index, m := range members {
		for must(m.metric(metric)) == before[index] {
			if time.Now().After(deadline) {
				return errors.New("a member has taken no checkpoint")
			}
			concurrently(500, func(int) { check(c.call(idleDelete)) })
		}
	}
	return nil
}

// The lease of `leasedKeys`.
const largeLease = 1

// leasedKeys grants a lease, and attaches `manyKeys` to it.
func leasedKeys(c *client, _ int) error {
	if err := c.call(&pb.LeaseGrantRequest{ID: largeLease, TTL: 600}); err != nil {
		return err
	}
	return c.fill(small, manyKeys, &pb.PutRequest{Lease: largeLease})
}

// destroy sends a request that deletes the prepared keys, and then puts them again. The members
// take turns, so that each such request finds all keys.
func destroy(request any, refill action) action {
	var turn sync.Mutex
	return func(c *client, n int) error {
		turn.Lock()
		defer turn.Unlock()
		outcomes.count(c.call(request))
		return refill(c, n)
	}
}

func (c *client) grant() (int64, error) {
	response, err := pb.NewLeaseClient(c).LeaseGrant(c.ctx, &pb.LeaseGrantRequest{TTL: 60})
	return response.GetID(), err
}

// takeNextIDs grants a lease, and then the ids that the member might choose next.
func takeNextIDs(c *client, _ int) error {
	id, err := c.grant()
	if err == nil {
		concurrently(100, func(offset int) {
			outcomes.count(c.call(&pb.LeaseGrantRequest{ID: id + 1 + int64(offset), TTL: 60}))
		})
		// Now the ids wait for somebody else.
		time.Sleep(200 * time.Millisecond)
	}
	return err
}

// floodRenewals renews one lease as fast as the stream takes the requests.
func floodRenewals(c *client, _ int) error {
	id, err := c.grant()
	if err != nil {
		return err
	}
	stream, err := pb.NewLeaseClient(c).LeaseKeepAlive(c.ctx)
	if err != nil {
		return err
	}
	return flood(stream, &pb.LeaseKeepAliveRequest{ID: id})
}
