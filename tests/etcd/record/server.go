package main

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// server is the connection to a single etcd member, which the parent process runs.
type server struct {
	address string
	conn    *grpc.ClientConn
}

// connect waits until the member has served a linearizable read, which needs a leader.
func (s *server) connect() (err error) {
	s.conn, err = grpc.NewClient(s.address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	request := &pb.RangeRequest{Key: []byte{0}, CountOnly: true}
	_, err = pb.NewKVClient(s.conn).Range(ctx, request, grpc.WaitForReady(true))
	return err
}

// restart asks the parent process on standard output to restart the member, and connects again
// when the parent has confirmed that with an empty line.
func (s *server) restart() error {
	s.conn.Close()
	fmt.Println("restart")
	if _, err := fmt.Scanln(); err != nil {
		return err
	}
	return s.connect()
}
