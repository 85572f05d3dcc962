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
	if !n.isLeader() || isLastVoter {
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
	return entry.GetData()
}
