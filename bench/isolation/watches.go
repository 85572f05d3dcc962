package main

// This file has the actions on streams, most of which are watches.

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/emptypb"
)

// watch returns the request for a watch that starts at `revision`, or now if that is 0.
func (s span) watch(revision int64, filters ...filter) *pb.WatchCreateRequest {
	return &pb.WatchCreateRequest{
		Key: s.key, RangeEnd: s.end, StartRevision: revision, Filters: filters,
	}
}

type filter = pb.WatchCreateRequest_FilterType

const noPuts = pb.WatchCreateRequest_NOPUT

// The requests in flight on a stream. A member closes a connection on which thousands of small
// frames wait, and the load would then do nothing.
const window = 100

// openWatches creates `count` equal watches on a new stream, and waits for all responses. If the
// member refuses some, it returns the stream with the reason.
func openWatches(
	ctx context.Context, conn *grpc.ClientConn, count int, watch *pb.WatchCreateRequest,
) (pb.Watch_WatchClient, error) {
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return nil, err
	}
	request := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: watch}}
	var refusal error
	for sent, created := 0, 0; created < count; {
		// If a request cannot be sent, `Recv` returns the reason.
		for sent < min(count, created+window) && stream.Send(request) == nil {
			sent++
		}
		response, err := stream.Recv()
		if err != nil {
			return nil, err
		}
		if response.Created {
			created++
		}
		if response.Canceled {
			refusal = errors.New(response.CancelReason)
		}
	}
	return stream, refusal
}

// drain counts the responses of a stream until it ends.
func drain(stream grpc.ClientStream) error {
	for {
		if err := stream.RecvMsg(&emptypb.Empty{}); err != nil {
			return err
		}
		outcomes.count(nil)
	}
}

// flood sends a request again and again, and counts the responses.
func flood(stream grpc.ClientStream, request any) error {
	inFlight := make(chan struct{}, window)
	go func() {
		for stream.SendMsg(request) == nil {
			select {
			case inFlight <- struct{}{}:
			// One response may answer several progress requests.
			case <-time.After(10 * time.Millisecond):
			}
		}
	}()
	for {
		if err := stream.RecvMsg(&emptypb.Empty{}); err != nil {
			return err
		}
		outcomes.count(nil)
		if len(inFlight) > 0 {
			<-inFlight
		}
	}
}

// standingWatches creates watches at each member, which last as long as the program.
func standingWatches(count int, watch *pb.WatchCreateRequest) action {
	const streams = 4
	return func(c *client, _ int) error {
		failures := make([]error, streams*len(members))
		concurrently(len(failures), func(index int) {
			conn := connect(c.ctx, members[index%len(members)], 0).ClientConn
			stream, err := openWatches(c.ctx, conn, count/streams, watch)
			if failures[index] = err; err == nil {
				go drain(stream)
			}
		})
		return firstError(failures)
	}
}

// watchFor creates watches, and receives their events for a while.
func watchFor(duration time.Duration, count int, watch *pb.WatchCreateRequest) action {
	return func(c *client, _ int) error {
		ctx, cancel := context.WithCancel(c.ctx)
		defer cancel()
		stream, err := openWatches(ctx, c.ClientConn, count, watch)
		if err != nil {
			return err
		}
		outcomes.count(nil)
		defer time.AfterFunc(duration, cancel).Stop()
		if err := drain(stream); ctx.Err() == nil {
			return err
		}
		return nil
	}
}

// floodProgress asks for the progress of a stream with many watches.
func floodProgress(c *client, _ int) error {
	stream, err := openWatches(c.ctx, c.ClientConn, 1000, all(small).watch(0))
	if err != nil {
		return err
	}
	progress := &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}
	return flood(stream, &pb.WatchRequest{RequestUnion: progress})
}

// anonymously leaves out the token.
func anonymously(act action) action {
	return func(c *client, n int) error {
		ctx := metadata.NewOutgoingContext(c.ctx, nil)
		return act(&client{ClientConn: c.ClientConn, ctx: ctx}, n)
	}
}
