// A key-value store on an unchanged go.etcd.io/raft, as a node for `tenure lab test`.
//
// This file has the tester's protocol (docs/reference/raft-tester.md), node.go drives the library,
// and store.go is the state machine.
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"io"
	"os"
	"strconv"

	pb "go.etcd.io/raft/v3/raftpb"
)

var (
	preVote     = flag.Bool("pre-vote", false, "set Config.PreVote")
	checkQuorum = flag.Bool("check-quorum", false, "set Config.CheckQuorum")
	stepDown    = flag.Bool("step-down-on-removal", false, "set Config.StepDownOnRemoval")
	joint       = flag.Bool("joint", false, "replace all voters by joint consensus, on request")
	syncAlways  = flag.Bool("sync-always", false, "sync each write, even without Ready.MustSync")

	stdout = bufio.NewWriterSize(os.Stdout, 1<<16)
	stderr = bufio.NewWriter(os.Stderr)
)

type object = map[string]any

// An input is a line from the tester, with the fields of all types of body.
type input struct {
	Src  string
	Now  int64
	Body struct {
		request
		settings
		Raft *pb.Message
	}
}

// The settings are the fields of `init`.
type settings struct {
	NodeID          string   `json:"node_id"`
	Voters          []string `json:"voters"`
	Seed            int64    `json:"seed"`
	SnapshotEntries uint64   `json:"snapshot_entries"`
	Stored          disk     `json:"stored"`
}

// A disk is a node's persistent state. A `store` leaves the nil fields as they are.
type disk struct {
	HardState *pb.HardState `json:"hard_state,omitzero"`
	Snapshot  *pb.Snapshot  `json:"snapshot,omitzero"`
	Entries   []*pb.Entry   `json:"entries,omitzero"`
}

// A state is the checkers' view of a node.
type state struct {
	Role          string            `json:"role"`
	Term          uint64            `json:"term"`
	VotedFor      string            `json:"voted_for,omitempty"`
	CommitIndex   uint64            `json:"commit_index"`
	LastApplied   uint64            `json:"last_applied"`
	StateMachine  map[string]int64  `json:"state_machine"`
	SnapshotIndex uint64            `json:"snapshot_index"`
	SnapshotTerm  uint64            `json:"snapshot_term"`
	Log           []entry           `json:"log"`
	LogFrom       uint64            `json:"log_from"`
	NextIndex     map[string]uint64 `json:"next_index,omitempty"`
	MatchIndex    map[string]uint64 `json:"match_index,omitempty"`
	Configuration configuration     `json:"configuration"`
}

type configuration struct {
	Voters    []string `json:"voters,omitempty"`
	OldVoters []string `json:"old_voters,omitempty"`
	Learners  []string `json:"learners,omitempty"`
}

type entry struct {
	Term    uint64          `json:"term"`
	Command json.RawMessage `json:"command"`
}

func main() {
	flag.Parse()
	defer stderr.Flush()
	decoder := json.NewDecoder(os.Stdin)
	var current *node
	for {
		var in input
		err := decoder.Decode(&in)
		if err == io.EOF {
			return
		}
		check(err)
		in.Body.Client = in.Src
		if in.Body.Type == "init" {
			current = start(in.Now, in.Body.settings)
		}
		current.step(in)
		check(stderr.Flush())
		check(stdout.Flush())
	}
}

func send(src, dest string, body object) {
	check(json.NewEncoder(stdout).Encode(struct {
		Src  string `json:"src"`
		Dest string `json:"dest"`
		Body object `json:"body"`
	}{src, dest, body}))
}

func nameOf(id uint64) string {
	return "n" + strconv.FormatUint(id, 10)
}

func namesOf(ids []uint64) (names []string) {
	for _, id := range ids {
		names = append(names, nameOf(id))
	}
	return names
}

func idOf(name string) uint64 {
	return must(strconv.ParseUint(name[1:], 10, 64))
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
