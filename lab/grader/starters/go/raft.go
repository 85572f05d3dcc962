// Your Raft. Figure 2 of the paper specifies it: https://raft.github.io/raft.pdf
package main

import "fmt"

const (
	minElectionMs = 150
	maxElectionMs = 300
)

// RequestVote is a message between nodes. Add the others, and list them in main.
type RequestVote struct {
	Term int
}

// Raft is one server. A crash discards it, so keep all state in it, and none in globals.
type Raft struct {
	node        *Node
	role        Role
	currentTerm int
	votedFor    string
}

func main() {
	Run(newRaft, maxElectionMs, RequestVote{})
}

func newRaft(node *Node) Server {
	r := &Raft{node: node, role: Follower}
	r.resetElectionTimer()
	return r
}

func (r *Raft) resetElectionTimer() {
	r.node.SetTimer("election", minElectionMs+r.node.Rand.Intn(maxElectionMs-minElectionMs))
}

func (r *Raft) OnTimer(name string) {
	// TODO: Start an election (§5.2).
	fmt.Println("timer", name)
}

func (r *Raft) OnMessage(src string, message any) {
	// TODO: Handle RequestVote, AppendEntries and their replies.
	switch m := message.(type) {
	case RequestVote:
		fmt.Println(src, "asks for a vote in term", m.Term)
	}
}

func (r *Raft) OnRequest(request Request) {
	// TODO: As the leader, append the request to the log (§5.3).
	r.node.Reply(request, Object{"type": "error", "code": NotLeader})
}

func (r *Raft) State() State {
	return State{Role: r.role, Term: r.currentTerm, VotedFor: r.votedFor}
}
