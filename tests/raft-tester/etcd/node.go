package main

import (
	cryptorand "crypto/rand"
	"encoding/json"
	"errors"
	"log"
	"maps"
	"math"
	"math/rand"
	"reflect"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

const (
	tickMs         = 40
	heartbeatTicks = 2
	electionTicks  = 4
	// The library draws each timeout between electionTicks and twice as many.
	electionTimeoutMs = 2 * electionTicks * tickMs
)

var roles = map[raft.StateType]string{
	raft.StateFollower:     "follower",
	raft.StatePreCandidate: "precandidate",
	raft.StateCandidate:    "candidate",
	raft.StateLeader:       "leader",
}

// A node drives a RawNode from one `init` to the next.
type node struct {
	name            string
	raft            *raft.RawNode
	storage         *raft.MemoryStorage
	store           store
	members         *pb.ConfState
	applied         uint64
	snapshotEntries uint64
	lastTickMs      int64
	// The request that has led to the latest joint configuration.
	jointRequest request
	// The index of the latest applied membership change.
	changedIndex uint64
	// The requests to this node that have no response yet, by ID.
	pending map[string]request
	// The confirmed reads whose index has not been applied yet.
	reads    []raft.ReadState
	reported state
	// Whether the log has changed since it was last reported.
	hasNewLog bool
}

func start(nowMs int64, settings settings) *node {
	// The library draws its election timeouts from this reader.
	cryptorand.Reader = rand.New(rand.NewSource(settings.Seed))
	n := &node{
		name:            settings.NodeID,
		storage:         raft.NewMemoryStorage(),
		snapshotEntries: settings.SnapshotEntries,
		lastTickMs:      nowMs,
		pending:         map[string]request{},
		hasNewLog:       true,
	}
	stored := settings.Stored
	if stored.Snapshot == nil {
		stored.Snapshot = initialSnapshot(settings.Voters)
	}
	n.restore(stored.Snapshot)
	check(n.storage.SetHardState(stored.HardState))
	check(n.storage.Append(stored.Entries))
	n.raft = must(raft.NewRawNode(&raft.Config{
		ID:            idOf(n.name),
		ElectionTick:  electionTicks,
		HeartbeatTick: heartbeatTicks,
		Storage:       n.storage,
		Applied:       n.applied,
		// These limits are low, so that short runs reach them.
		MaxSizePerMsg:     256,
		MaxInflightMsgs:   4,
		PreVote:           *preVote,
		CheckQuorum:       *checkQuorum,
		StepDownOnRemoval: *stepDown,
		Logger:            &raft.DefaultLogger{Logger: log.New(stderr, "", 0)},
	}))
	return n
}

func initialSnapshot(names []string) *pb.Snapshot {
	members := &pb.ConfState{}
	for _, name := range names {
		members.Voters = append(members.Voters, idOf(name))
	}
	data := must(json.Marshal(newStore()))
	return &pb.Snapshot{Data: data, Metadata: &pb.SnapshotMetadata{ConfState: members}}
}

// step handles one input, and writes all its output.
func (n *node) step(in input) {
	// Like a real ticker, this one drops ticks during a long pause.
	n.lastTickMs = max(n.lastTickMs, in.Now-electionTimeoutMs)
	for ; n.lastTickMs+tickMs <= in.Now; n.lastTickMs += tickMs {
		n.raft.Tick()
	}
	switch request := in.Body.request; request.Type {
	case "tick":
	case "init":
		body := object{"type": "init_ok", "lockstep": 1, "election_timeout": electionTimeoutMs}
		body["set_voters"] = *joint
		n.reply(request, body)
	case "read":
		n.pending[request.id()] = request
		n.raft.ReadIndex([]byte(request.id()))
	case "write", "cas":
		n.pending[request.id()] = request
		if n.raft.Propose(must(json.Marshal(request))) != nil {
			n.reply(request, object{"type": "error", "code": 11})
		}
	case "add_voter", "add_learner", "remove", "transfer":
		n.administer(request)
	case "set_voters":
		n.setVoters(request)
	default:
		err := n.raft.Step(in.Body.Raft)
		if !errors.Is(err, raft.ErrProposalDropped) && !errors.Is(err, raft.ErrStepPeerNotFound) {
			check(err)
		}
	}
	for n.raft.HasReady() {
		wasLeader := n.isLeader()
		n.onReady(n.raft.Ready())
		// In a real server, a request can arrive between any two Readys. A sole voter would
		// otherwise win its election and commit its first entry in one step.
		if n.isLeader() && !wasLeader {
			break
		}
	}
	n.compact()
	n.idle(in.Now, in.Body.Raft)
}

func (n *node) onReady(ready raft.Ready) {
	n.persist(ready)
	for _, message := range ready.Messages {
		body := object{"type": message.GetType().String(), "raft": message}
		send(n.name, nameOf(message.GetTo()), body)
	}
	for _, entry := range ready.CommittedEntries {
		n.apply(entry)
	}
	n.reads = slices.DeleteFunc(append(n.reads, ready.ReadStates...), n.tryRead)
	n.raft.Advance(ready)
	for _, message := range ready.Messages {
		// Replication pauses until this report. If the snapshot is lost, the next probe shows it.
		if message.GetType() == pb.MsgSnap {
			n.raft.ReportSnapshot(message.GetTo(), raft.SnapshotFinish)
		}
	}
}

func (n *node) persist(ready raft.Ready) {
	var changes disk
	if !raft.IsEmptySnap(ready.Snapshot) {
		n.restore(ready.Snapshot)
		changes.Snapshot = ready.Snapshot
	}
	if len(ready.Entries) > 0 || changes.Snapshot != nil {
		check(n.storage.Append(ready.Entries))
		changes.Entries = n.entries()
	}
	if !raft.IsEmptyHardState(ready.HardState) {
		changes.HardState = ready.HardState
	}
	if changes.HardState != nil || changes.Entries != nil {
		n.write(changes, ready.MustSync || changes.Snapshot != nil || *syncAlways)
	}
}

func (n *node) write(changes disk, sync bool) {
	n.hasNewLog = n.hasNewLog || changes.Entries != nil
	send(n.name, "lab", object{"type": "store", "values": changes, "sync": sync})
}

func (n *node) restore(snapshot *pb.Snapshot) {
	check(n.storage.ApplySnapshot(snapshot))
	n.store = newStore()
	check(json.Unmarshal(snapshot.GetData(), &n.store))
	n.applied = snapshot.GetMetadata().GetIndex()
	n.members = snapshot.GetMetadata().GetConfState()
}

func (n *node) compact() {
	isDue := n.snapshotEntries > 0 && n.applied >= n.snapshotIndex()+n.snapshotEntries
	// A new member rejects a snapshot that does not list it.
	isStale := n.snapshotIndex() > 0 && n.changedIndex > n.snapshotIndex()
	if !isDue && !isStale {
		return
	}
	snapshot := must(n.storage.CreateSnapshot(n.applied, n.members, must(json.Marshal(n.store))))
	check(n.storage.Compact(n.applied))
	n.write(disk{Snapshot: snapshot, Entries: n.entries()}, true)
}

func (n *node) apply(entry *pb.Entry) {
	n.applied = entry.GetIndex()
	if entry.GetType() == pb.EntryConfChange {
		n.applyChange(entry)
		return
	}
	if entry.GetType() == pb.EntryConfChangeV2 {
		n.applyJointChange(entry)
		return
	}
	if len(entry.GetData()) == 0 {
		return
	}
	var request request
	check(json.Unmarshal(entry.GetData(), &request))
	response := n.store.apply(request)
	if _, isPending := n.pending[request.id()]; isPending && response != nil {
		n.reply(request, response)
	}
}

// tryRead serves a read if its index has been applied, and reports whether it has.
func (n *node) tryRead(read raft.ReadState) bool {
	if read.Index > n.applied {
		return false
	}
	if request, isPending := n.pending[string(read.RequestCtx)]; isPending {
		n.reply(request, n.store.execute(request))
	}
	return true
}

func (n *node) reply(request request, response object) {
	delete(n.pending, request.id())
	response["in_reply_to"] = request.MsgID
	send(n.name, request.Client, response)
}

// idle ends a step. The message is the step's input, or nil.
func (n *node) idle(nowMs int64, message *pb.Message) {
	state := n.state()
	body := object{"type": "idle", "wake": n.lastTickMs + tickMs}
	// A heartbeat resets the election timer, so the next few ticks need no steps of their own.
	if message.GetType() == pb.MsgHeartbeat && message.GetTerm() == state.Term {
		body["wake"] = n.lastTickMs + electionTicks*tickMs
	}
	if n.raft.HasReady() {
		body["wake"] = nowMs + 1
	}
	if !reflect.DeepEqual(state, n.reported) {
		body["state"] = state
	}
	n.reported = state
	n.hasNewLog = false
	send(n.name, "lab", body)
}

func (n *node) state() state {
	status := n.raft.BasicStatus()
	state := state{
		Role:          roles[status.RaftState],
		Term:          status.GetTerm(),
		CommitIndex:   status.GetCommit(),
		LastApplied:   n.applied,
		StateMachine:  maps.Clone(n.store.Values),
		SnapshotIndex: n.snapshotIndex(),
		SnapshotTerm:  must(n.storage.Term(n.snapshotIndex())),
		Configuration: n.configuration(),
		Log:           []entry{},
		LogFrom:       must(n.storage.LastIndex()) + 1,
	}
	if status.GetVote() != raft.None {
		state.VotedFor = nameOf(status.GetVote())
	}
	if n.hasNewLog {
		state.LogFrom = state.SnapshotIndex + 1
		for _, stored := range n.entries() {
			state.Log = append(state.Log, entry{stored.GetTerm(), commandOf(stored)})
		}
	}
	if status.RaftState == raft.StateLeader {
		state.NextIndex = map[string]uint64{}
		state.MatchIndex = map[string]uint64{}
		n.raft.WithProgress(func(id uint64, _ raft.ProgressType, progress tracker.Progress) {
			state.NextIndex[nameOf(id)] = progress.Next
			state.MatchIndex[nameOf(id)] = progress.Match
		})
	}
	return state
}

func (n *node) isLeader() bool {
	return n.raft.BasicStatus().RaftState == raft.StateLeader
}

func (n *node) snapshotIndex() uint64 {
	return must(n.storage.FirstIndex()) - 1
}

// entries returns the log after the snapshot. The result is never nil.
func (n *node) entries() []*pb.Entry {
	last := must(n.storage.LastIndex())
	if last == n.snapshotIndex() {
		return []*pb.Entry{}
	}
	return must(n.storage.Entries(n.snapshotIndex()+1, last+1, math.MaxUint64))
}
