package main

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

const (
	attemptTimeout = 5 * time.Second
	// Retries must end well before the server forgets the key, by default after 10 minutes.
	retryPeriod = time.Minute
	retryDelay  = 100 * time.Millisecond
)

var errNotHonoured = errors.New("the write was executed, but its idempotency key was not honoured")

// once retries a write with one idempotency key. The function must send exactly one write, the same
// each time, with the context that it is given. The client needs the interceptor confirm.
func once[T any](ctx context.Context, write func(context.Context) (T, error)) (T, error) {
	ctx = metadata.AppendToOutgoingContext(ctx, "idempotency-key", uuid.NewString())
	ctx, cancel := context.WithTimeout(ctx, retryPeriod)
	defer cancel()
	var response T
	err := retry(ctx, func() (err error) {
		attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
		defer cancel()
		response, err = write(attempt)
		return err
	})
	return response, err
}

// confirm fails a write whose key was ignored. It is an interceptor, because the methods of
// clientv3 do not return the headers of a response.
func confirm(ctx context.Context, method string, request, response any,
	conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	var header metadata.MD
	err := invoke(ctx, method, request, response, conn, append(options, grpc.Header(&header))...)
	sent, _ := metadata.FromOutgoingContext(ctx)
	// When a token has expired, the client logs in again with the context of the write.
	hasKey := sent["idempotency-key"] != nil && method != "/etcdserverpb.Auth/Authenticate"
	if err == nil && hasKey && header["tenure-execution"] == nil {
		return errNotHonoured
	}
	return err
}

// retry repeats a call after transient errors, until the context ends.
func retry(ctx context.Context, call func() error) error {
	for {
		err := call()
		if err == nil || !isTransient(err) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(retryDelay):
		}
	}
}

func isTransient(err error) bool {
	code := status.Code(err)
	// clientv3 converts the errors that it knows to a type of its own.
	if known, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		code = known.Code()
	}
	return code == codes.Unavailable || code == codes.ResourceExhausted ||
		code == codes.DeadlineExceeded || errors.Is(err, context.DeadlineExceeded)
}
