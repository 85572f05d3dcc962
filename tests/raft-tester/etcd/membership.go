package main

import (
	"encoding/json"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

var changeTypes = map[string]pb.ConfChangeType{
	"add_voter":   pb.ConfChangeAddNode,
	"add_learner": pb.ConfChangeAddLearnerNode,
	"remove":      pb.ConfChangeRemoveNode,
}

// administer starts a single-server change or a transfer. Only a leader does, because the network
// could duplicate a forwarded change.
func (n *node) administer(r request) {
	id := idOf(r.Node)
	isLastVoter := slices.Equal(n.members.GetVoters(), []uint64{id})
	if !n.isLeader() || isLastVoter || n.isJoint() {
		n.reply(r, object{"type": "error", "code": 11})
		return
	}
	if r.Type == "transfer" {
		n.raft.TransferLeader(id)
		n.reply(r, object{"type": "transfer_ok"})
		return
	}
	n.pending[r.id()] = r
	change := &pb.ConfChange{Type: changeTypes[r.Type].Enum(), NodeId: &id}
	change.Context = must(json.Marshal(r))
	if n.raft.ProposeConfChange(change) != nil {
		n.reply(r, object{"type": "error", "code": 11})
	}
}

func (n *node) applyChange(entry *pb.Entry) {
	n.members = n.raft.ApplyConfChange(changeOf(entry))
	n.changedIndex = entry.GetIndex()
	var r request
	check(json.Unmarshal(commandOf(entry), &r))
	if _, isPending := n.pending[r.id()]; isPending {
		n.reply(r, object{"type": r.Type + "_ok"})
	}
}

// setVoters starts a joint change, which the library completes by itself.
func (n *node) setVoters(r request) {
	change := &pb.ConfChangeV2{Transition: pb.ConfChangeTransitionJointImplicit.Enum()}
	change.Context = must(json.Marshal(r))
	add := func(kind pb.ConfChangeType, id uint64) {
		change.Changes = append(change.Changes, &pb.ConfChangeSingle{Type: kind.Enum(), NodeId: &id})
	}
	for _, id := range slices.Concat(n.members.GetVoters(), n.members.GetLearners()) {
		if !slices.Contains(r.Nodes, nameOf(id)) {
			add(pb.ConfChangeRemoveNode, id)
		}
	}
	for _, name := range r.Nodes {
		add(pb.ConfChangeAddNode, idOf(name))
	}
	if !n.isLeader() || n.isJoint() || n.raft.ProposeConfChange(change) != nil {
		n.reply(r, object{"type": "error", "code": 11})
		return
	}
	n.pending[r.id()] = r
}

// applyJointChange enters a joint configuration, or leaves it and responds to its request.
func (n *node) applyJointChange(entry *pb.Entry) {
	change := jointChangeOf(entry)
	n.members = n.raft.ApplyConfChange(change)
	n.changedIndex = entry.GetIndex()
	if n.isJoint() {
		check(json.Unmarshal(change.GetContext(), &n.jointRequest))
	} else if _, isPending := n.pending[n.jointRequest.id()]; isPending {
		n.reply(n.jointRequest, object{"type": "set_voters_ok"})
	}
}

func (n *node) isJoint() bool {
	return len(n.members.GetVotersOutgoing()) > 0
}

func (n *node) configuration() configuration {
	return configuration{
		Voters:    namesOf(n.members.GetVoters()),
		OldVoters: namesOf(n.members.GetVotersOutgoing()),
		Learners:  namesOf(n.members.GetLearners()),
	}
}

func jointChangeOf(entry *pb.Entry) *pb.ConfChangeV2 {
	change := &pb.ConfChangeV2{}
	check(proto.Unmarshal(entry.GetData(), change))
	return change
}

func changeOf(entry *pb.Entry) *pb.ConfChange {
	change := &pb.ConfChange{}
	check(proto.Unmarshal(entry.GetData(), change))
	return change
}

// commandOf returns the request of an entry as JSON, or nil for a no-op.
func commandOf(entry *pb.Entry) []byte {
	if entry.GetType() == pb.EntryConfChange {
		return changeOf(entry).GetContext()
	}
	if entry.GetType() == pb.EntryConfChangeV2 {
		return jointChangeOf(entry).GetContext()
	}
	return entry.GetData()
}
