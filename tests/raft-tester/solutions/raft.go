//go:build solution

// A Raft for the Go starter, with a no-op entry, fast backup, immediate retries, small batches, and
// followers that forward requests. Every node responds to the requests that it applies. The state
// is stored only when a message is about to reveal it.
//
// The build tag keeps this file out of the module tenure/tests, where it lacks the starter.
package main

import (
	"maps"
	"slices"
)

const (
	minElectionMs = 1000
	maxElectionMs = 2000
	heartbeatMs   = 400
	maxBatch      = 4
)

type Header struct{ Term int }

func (h Header) term() int { return h.Term }

type RequestVote struct {
	Header
	LastIndex, LastTerm int
}

type RequestVoteReply struct {
	Header
	Granted bool
}

type AppendEntries struct {
	Header
	PrevIndex, PrevTerm, Commit int
	Entries                     []Entry
}

type AppendEntriesReply struct {
	Header
	Success   bool
	NextIndex int
}

type InstallSnapshot struct {
	Header
	Snapshot Snapshot
}

type Snapshot struct {
	Index, Term int
	Data        map[string]int
}

type Raft struct {
	node *Node

	term     int
	votedFor string
	log      []Entry
	snapshot Snapshot
	dirty    bool // Whether the fields above differ from the disk.

	role        Role
	leader      string
	commitIndex int
	data        map[string]int
	votes       map[string]bool
	nextIndex   map[string]int
	matchIndex  map[string]int
}

func main() {
	Run(newRaft, maxElectionMs,
		RequestVote{}, RequestVoteReply{}, AppendEntries{}, AppendEntriesReply{}, InstallSnapshot{})
}

func newRaft(node *Node) Server {
	r := &Raft{node: node, role: Follower}
	snapshot := Snapshot{Data: map[string]int{}}
	node.Load("term", &r.term)
	node.Load("vote", &r.votedFor)
	node.Load("log", &r.log)
	node.Load("snapshot", &snapshot)
	r.restore(snapshot)
	r.resetElectionTimer()
	return r
}

func (r *Raft) State() State {
	return State{
		Role: r.role, Term: r.term, VotedFor: r.votedFor, Log: r.log, CommitIndex: r.commitIndex,
		NextIndex: r.nextIndex, MatchIndex: r.matchIndex,
		LastApplied: r.commitIndex, StateMachine: r.data,
		SnapshotIndex: r.snapshot.Index, SnapshotTerm: r.snapshot.Term,
	}
}

// OnTimer handles the election timer, or a heartbeat timer, which has its follower's name.
func (r *Raft) OnTimer(name string) {
	if name == "election" {
		r.resetElectionTimer()
		if r.role != Leader {
			r.startElection()
		}
	} else if r.role == Leader {
		r.replicate(name)
	}
}

func (r *Raft) OnMessage(src string, message any) {
	term := message.(interface{ term() int }).term()
	if term > r.term {
		r.enterTerm(term)
	}
	if term < r.term {
		// The sender learns the term from the next leader or candidate.
		return
	}
	switch m := message.(type) {
	case RequestVote:
		r.onRequestVote(src, m)
	case RequestVoteReply:
		r.onRequestVoteReply(src, m)
	case AppendEntries:
		r.onAppendEntries(src, m)
	case AppendEntriesReply:
		r.onAppendEntriesReply(src, m)
	case InstallSnapshot:
		r.onInstallSnapshot(src, m.Snapshot)
	}
}

func (r *Raft) OnRequest(request Request) {
	switch {
	case r.role == Leader:
		r.propose(request)
	case r.leader != "":
		r.node.Forward(r.leader, request)
	default:
		r.node.Reply(request, Object{"type": "error", "code": NotLeader})
	}
}

func (r *Raft) send(dest string, message any) {
	if r.dirty {
		r.node.Store(Object{
			"term": r.term, "vote": r.votedFor, "log": r.log, "snapshot": r.snapshot,
		})
		r.dirty = false
	}
	r.node.Send(dest, message)
}

func (r *Raft) majority() int           { return (len(r.node.Peers)+1)/2 + 1 }
func (r *Raft) lastIndex() int          { return r.snapshot.Index + len(r.log) }
func (r *Raft) after(index int) []Entry { return r.log[index-r.snapshot.Index:] }

func (r *Raft) termAt(index int) int {
	if index == r.snapshot.Index {
		return r.snapshot.Term
	}
	return r.after(index - 1)[0].Term
}

// has reports whether the log or the snapshot has an entry of the current leader.
func (r *Raft) has(index, term int) bool {
	return index <= r.snapshot.Index || index <= r.lastIndex() && r.termAt(index) == term
}

func (r *Raft) resetElectionTimer() {
	r.node.SetTimer("election", minElectionMs+r.node.Rand.Intn(maxElectionMs-minElectionMs))
}

func (r *Raft) enterTerm(term int) {
	r.term = term
	r.votedFor = ""
	r.dirty = true
	r.role = Follower
	r.leader = ""
}

func (r *Raft) follow(leader string) {
	r.role = Follower
	r.leader = leader
	r.resetElectionTimer()
}

func (r *Raft) startElection() {
	r.enterTerm(r.term + 1)
	r.role = Candidate
	r.votedFor = r.node.ID
	r.votes = map[string]bool{r.node.ID: true}
	for _, peer := range r.node.Peers {
		r.send(peer, RequestVote{Header{r.term}, r.lastIndex(), r.termAt(r.lastIndex())})
	}
}

func (r *Raft) onRequestVote(src string, m RequestVote) {
	lastTerm := r.termAt(r.lastIndex())
	upToDate := m.LastTerm > lastTerm || m.LastTerm == lastTerm && m.LastIndex >= r.lastIndex()
	if upToDate && r.votedFor == "" {
		r.votedFor = src
		r.dirty = true
		r.resetElectionTimer()
	}
	r.send(src, RequestVoteReply{Header{r.term}, r.votedFor == src})
}

func (r *Raft) onRequestVoteReply(src string, m RequestVoteReply) {
	if r.role != Candidate || !m.Granted {
		return
	}
	r.votes[src] = true
	if len(r.votes) >= r.majority() {
		r.role = Leader
		r.nextIndex = map[string]int{}
		r.matchIndex = map[string]int{}
		for _, peer := range r.node.Peers {
			r.nextIndex[peer] = r.lastIndex() + 1
		}
		r.propose(Request{})
	}
}

func (r *Raft) propose(request Request) {
	r.log = append(r.log, Entry{r.term, request})
	r.dirty = true
	for _, peer := range r.node.Peers {
		r.replicate(peer)
	}
}

func (r *Raft) replicate(peer string) {
	r.node.SetTimer(peer, heartbeatMs)
	prev := r.nextIndex[peer] - 1
	if prev < r.snapshot.Index {
		r.send(peer, InstallSnapshot{Header{r.term}, r.snapshot})
		return
	}
	entries := r.after(prev)[:min(r.lastIndex()-prev, maxBatch)]
	r.send(peer, AppendEntries{Header{r.term}, prev, r.termAt(prev), r.commitIndex, entries})
}

func (r *Raft) onAppendEntries(src string, m AppendEntries) {
	r.follow(src)
	if !r.has(m.PrevIndex, m.PrevTerm) {
		// Skips all missing entries, or all entries of the conflicting term (§5.3).
		next := min(m.PrevIndex, r.lastIndex()+1)
		for next <= r.lastIndex() && next > r.commitIndex+1 && r.termAt(next-1) == r.termAt(next) {
			next--
		}
		r.send(src, AppendEntriesReply{Header{r.term}, false, next})
		return
	}
	for i, entry := range m.Entries {
		if !r.has(m.PrevIndex+i+1, entry.Term) {
			r.log = append(r.log[:m.PrevIndex+i-r.snapshot.Index], entry)
			r.dirty = true
		}
	}
	last := m.PrevIndex + len(m.Entries)
	r.send(src, AppendEntriesReply{Header{r.term}, true, last + 1})
	r.commit(min(m.Commit, last))
}

func (r *Raft) onAppendEntriesReply(src string, m AppendEntriesReply) {
	if r.role != Leader || m.NextIndex <= r.matchIndex[src] {
		return
	}
	if m.Success {
		r.matchIndex[src] = m.NextIndex - 1
		r.advanceCommitIndex()
	}
	if m.Success && m.NextIndex > r.nextIndex[src] || !m.Success && m.NextIndex < r.nextIndex[src] {
		r.nextIndex[src] = m.NextIndex
		if m.NextIndex <= r.lastIndex() {
			r.replicate(src)
		}
	}
}

func (r *Raft) advanceCommitIndex() {
	indexes := []int{r.lastIndex()}
	for _, peer := range r.node.Peers {
		indexes = append(indexes, r.matchIndex[peer])
	}
	slices.Sort(indexes)
	index := indexes[len(indexes)-r.majority()]
	if index > r.commitIndex && r.termAt(index) == r.term {
		r.commit(index)
	}
}

func (r *Raft) onInstallSnapshot(src string, snapshot Snapshot) {
	r.follow(src)
	if r.has(snapshot.Index, snapshot.Term) {
		r.commit(snapshot.Index)
	} else {
		r.log = nil
		r.restore(snapshot)
		r.dirty = true
	}
	r.send(src, AppendEntriesReply{Header{r.term}, true, snapshot.Index + 1})
}

func (r *Raft) restore(snapshot Snapshot) {
	r.snapshot = snapshot
	r.data = maps.Clone(snapshot.Data)
	r.commitIndex = snapshot.Index
}

func (r *Raft) commit(index int) {
	for r.commitIndex < index {
		entry := r.after(r.commitIndex)[0]
		r.commitIndex++
		if entry.Command != (Request{}) {
			r.node.Reply(entry.Command, r.apply(entry.Command))
		}
		if r.commitIndex-r.snapshot.Index == r.node.SnapshotEntries {
			r.log = r.after(r.commitIndex)
			r.snapshot = Snapshot{r.commitIndex, entry.Term, maps.Clone(r.data)}
			r.dirty = true
		}
	}
}

func (r *Raft) apply(request Request) Object {
	value, exists := r.data[request.Key]
	switch {
	case request.Type == "write":
		r.data[request.Key] = request.Value
		return Object{"type": "write_ok"}
	case !exists:
		return Object{"type": "error", "code": KeyNotFound}
	case request.Type == "read":
		return Object{"type": "read_ok", "value": value}
	case value != request.From:
		return Object{"type": "error", "code": CASMismatch}
	default:
		r.data[request.Key] = request.To
		return Object{"type": "cas_ok"}
	}
}
