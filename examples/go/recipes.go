package main

import (
	"context"
	"errors"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

var errLost = errors.New("the lock or the leadership was lost")

// increment adds one to a counter, which is the version of a key, and returns the new count.
func increment(ctx context.Context, client *clientv3.Client, key string) (int64, error) {
	response, err := once(ctx, func(ctx context.Context) (*clientv3.PutResponse, error) {
		return client.Put(ctx, key, "", clientv3.WithPrevKV())
	})
	if err != nil {
		return 0, err
	}
	return response.PrevKv.GetVersion() + 1, nil
}

// A fence is the key of a lock's holder or of a leader, with its fencing token.
type fence struct {
	key   string
	token int64
}

// lock waits for a lock, which is held until the session ends.
func lock(ctx context.Context, session *concurrency.Session, name string) (fence, error) {
	mutex := concurrency.NewMutex(session, name)
	if err := retry(ctx, func() error { return mutex.Lock(ctx) }); err != nil {
		return fence{}, err
	}
	// The token is the key's create revision. mutex.Header().Revision may be a later one.
	response, err := session.Client().Get(ctx, mutex.Key())
	if err != nil {
		return fence{}, err
	}
	if len(response.Kvs) == 0 {
		return fence{}, errLost
	}
	return fence{mutex.Key(), response.Kvs[0].CreateRevision}, nil
}

// campaign waits until this candidate is the leader, which it remains until the session ends.
func campaign(ctx context.Context, session *concurrency.Session, name, me string) (fence, error) {
	election := concurrency.NewElection(session, name)
	err := retry(ctx, func() error { return election.Campaign(ctx, me) })
	return fence{election.Key(), election.Rev()}, err
}

// guardedPut writes a key, unless the lock or the leadership was lost.
func guardedPut(ctx context.Context, client *clientv3.Client, held fence, key, value string) error {
	response, err := once(ctx, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		isHeld := clientv3.Compare(clientv3.CreateRevision(held.key), "=", held.token)
		return client.Txn(ctx).If(isHeld).Then(clientv3.OpPut(key, value)).Commit()
	})
	if err == nil && !response.Succeeded {
		return errLost
	}
	return err
}
