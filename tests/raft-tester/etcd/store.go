package main

import (
	"maps"
	"strconv"
)

// A request is a client's or the administrator's request. It is also the content of its entry.
type request struct {
	Type   string   `json:"type"`
	Key    string   `json:"key"`
	Value  int64    `json:"value,omitempty"`
	From   int64    `json:"from,omitempty"`
	To     int64    `json:"to,omitempty"`
	Node   string   `json:"node,omitempty"`
	Nodes  []string `json:"nodes,omitempty"`
	Client string   `json:"client"`
	MsgID  int      `json:"msg_id"`
}

func (r request) id() string {
	return r.Client + "/" + strconv.Itoa(r.MsgID)
}

// A store is the state machine. Its JSON is the content of a snapshot.
type store struct {
	Values map[string]int64
	// The latest request of each client. A request is appended twice if its client repeats it, or
	// if the network duplicates a proposal that a follower has forwarded.
	Sessions map[string]session
}

type session struct {
	MsgID    int
	Response object
}

func newStore() store {
	return store{Values: map[string]int64{}, Sessions: map[string]session{}}
}

// apply executes a committed request once, and returns its response, or nil if that is forgotten.
func (s store) apply(r request) object {
	switch latest := s.Sessions[r.Client].MsgID; {
	case r.MsgID < latest:
		return nil
	case r.MsgID > latest:
		s.Sessions[r.Client] = session{r.MsgID, s.execute(r)}
	}
	return maps.Clone(s.Sessions[r.Client].Response)
}

func (s store) execute(r request) object {
	value, exists := s.Values[r.Key]
	switch {
	case r.Type == "write":
		s.Values[r.Key] = r.Value
		return object{"type": "write_ok"}
	case !exists:
		return object{"type": "error", "code": 20}
	case r.Type == "read":
		return object{"type": "read_ok", "value": value}
	case value != r.From:
		return object{"type": "error", "code": 22}
	default:
		s.Values[r.Key] = r.To
		return object{"type": "cas_ok"}
	}
}
