package main

import "strconv"

// A request is a client's `read`, `write` or `cas`. The last two are also the log's commands.
type request struct {
	Type   string `json:"type"`
	Key    string `json:"key"`
	Value  int64  `json:"value,omitempty"`
	From   int64  `json:"from,omitempty"`
	To     int64  `json:"to,omitempty"`
	Client string `json:"client"`
	MsgID  int    `json:"msg_id"`
}

func (r request) id() string {
	return r.Client + "/" + strconv.Itoa(r.MsgID)
}

// A store is the state machine. Its JSON is the content of a snapshot.
type store struct {
	Values map[string]int64
	// The IDs of all applied requests. If the network duplicates a proposal that a follower has
	// forwarded, the library appends it twice.
	Applied map[string]bool
}

func newStore() store {
	return store{Values: map[string]int64{}, Applied: map[string]bool{}}
}

// apply executes a committed request, and returns its response, or nil for a duplicate.
func (s store) apply(r request) object {
	if s.Applied[r.id()] {
		return nil
	}
	s.Applied[r.id()] = true
	return s.execute(r)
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
