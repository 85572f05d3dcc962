#!/usr/bin/env bash
# The library go.etcd.io/raft/v3 3.7.0.
#
# If its configuration has one voter, a leader answers ReadIndex with its commit index at once. It
# does so before it has committed in its term, although a restart may have lost that index, which
# Ready.MustSync does not cover. It also does so if it has been removed, and the voter is another
# node; `tests/run tests/raft-tester -k stale_reads` shows both.
#
# Seen: "committed 2, read index 0 after a restart".
#
# Needs Go. Everything is built in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
cat >main.go <<'GO'
package main

import (
	"fmt"
	"os"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

var disk = raft.NewMemoryStorage()

// advance handles one Ready. The disk keeps only what must be synced, as after a power failure.
func advance(node *raft.RawNode) {
	ready := node.Ready()
	disk.Append(ready.Entries)
	if ready.MustSync && !raft.IsEmptyHardState(ready.HardState) {
		disk.SetHardState(ready.HardState)
	}
	node.Advance(ready)
}

func lead() *raft.RawNode {
	node, _ := raft.NewRawNode(&raft.Config{ID: 1, ElectionTick: 10, HeartbeatTick: 1, Storage: disk, MaxSizePerMsg: 1024, MaxInflightMsgs: 8})
	node.Campaign()
	advance(node)
	return node
}

func main() {
	disk.ApplySnapshot(&pb.Snapshot{Metadata: &pb.SnapshotMetadata{ConfState: &pb.ConfState{Voters: []uint64{1}}}})
	node := lead()
	node.Propose([]byte("x"))
	for node.HasReady() {
		advance(node)
	}
	committed := node.BasicStatus().GetCommit()
	node = lead()
	node.ReadIndex([]byte("r"))
	index := node.Ready().ReadStates[0].Index
	fmt.Printf("committed %d, read index %d after a restart\n", committed, index)
	if index >= committed {
		os.Exit(1)
	}
}
GO
go mod init reads
go get go.etcd.io/raft/v3@v3.7.0
go run .
