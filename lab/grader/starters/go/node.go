// The network, disk and clock of one node. You need not change this file.
//
// Under `tenure lab test`, all three are simulated. If init does not offer lockstep, as on
// Maelstrom, timers run in real time and nothing is stored.
//
// Values are encoded as JSON when you pass them, so you may change them afterwards.

package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/rand"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"
)

// Server is your Raft. Its methods are called one at a time, and must not block.
type Server interface {
	OnTimer(name string)
	OnMessage(src string, message any)
	OnRequest(request Request)
	State() State
}

// Role is a server's role in its current term.
type Role string

const (
	Follower     Role = "follower"
	PreCandidate Role = "precandidate" // Only for PreVote, which is optional.
	Candidate    Role = "candidate"
	Leader       Role = "leader"
)

// State is what the tester checks and draws. Leave out the fields that you do not have yet.
type State struct {
	Role          Role           `json:"role"`
	Term          int            `json:"term"`
	VotedFor      string         `json:"voted_for,omitempty"`
	Log           []Entry        `json:"log,omitempty"` // The entries after SnapshotIndex.
	CommitIndex   int            `json:"commit_index,omitempty"`
	NextIndex     map[string]int `json:"next_index,omitempty"`
	MatchIndex    map[string]int `json:"match_index,omitempty"`
	LastApplied   int            `json:"last_applied"`
	StateMachine  any            `json:"state_machine,omitempty"`
	SnapshotIndex int            `json:"snapshot_index,omitempty"`
	SnapshotTerm  int            `json:"snapshot_term,omitempty"`
}

// Entry is an entry of the log. A no-op has the zero Command.
type Entry struct {
	Term    int     `json:"term"`
	Command Request `json:"command"`
}

// Request is a client's "read" of Key, "write" of Value, or "cas" (compare-and-set) of From to To.
type Request struct {
	Type   string `json:"type,omitempty"`
	Key    string `json:"key,omitempty"`
	Value  int    `json:"value,omitempty"`
	From   int    `json:"from,omitempty"`
	To     int    `json:"to,omitempty"`
	Client string `json:"client,omitempty"`
	MsgID  int    `json:"msg_id,omitempty"`
}

// Object is a JSON object.
type Object = map[string]any

// The error codes for clients. Each promises that the request never takes effect.
const (
	NotLeader   = 11
	KeyNotFound = 20
	CASMismatch = 22
)

// Node is a node's connection to the outside, from its start until it crashes.
type Node struct {
	ID    string
	Peers []string   // The names of the other nodes.
	Now   int        // The time of the current input, in milliseconds.
	Rand  *rand.Rand // The only source of random numbers with which a run can be replayed.
	// SnapshotEntries is the number of applied entries in the log at which to take a snapshot, or
	// 0 for never.
	SnapshotEntries int

	lockstep bool
	stored   map[string]json.RawMessage
	timers   []timer // Ordered by time.
	reported struct {
		fields        []byte
		log           []Entry
		snapshotIndex int
	}
}

// Send sends a struct to another node. Its type must be one of those given to Run.
func (n *Node) Send(dest string, message any) {
	name := reflect.TypeOf(message).Name()
	if messageTypes[name] == nil {
		panic(fmt.Sprintf("%T is not among the messages given to Run", message))
	}
	fields := decode[map[string]json.RawMessage](encode(message))
	fields["type"] = encode(name)
	write(n.ID, dest, fields)
}

// Reply sends an object with a "type" to the client that made the request.
func (n *Node) Reply(request Request, response Object) {
	body := Object{"in_reply_to": request.MsgID}
	maps.Copy(body, response)
	write(n.ID, request.Client, body)
}

// Forward passes a client's request to another node. It may be lost, but is never duplicated.
func (n *Node) Forward(dest string, request Request) {
	write(request.Client, dest, request)
}

// Store writes all values to disk atomically. Other keys stay, and nil deletes a key.
func (n *Node) Store(values Object) {
	for _, value := range values {
		requireExported(reflect.TypeOf(value))
	}
	if n.lockstep {
		write(n.ID, "lab", Object{"type": "store", "values": values})
	}
}

// Load sets *target to the value that the key had on disk when the node started, if it had one.
func (n *Node) Load(key string, target any) {
	if value, ok := n.stored[key]; ok {
		must(json.Unmarshal(value, target))
	}
}

// SetTimer schedules one call of OnTimer(name), in place of any timer with that name.
func (n *Node) SetTimer(name string, delayMs int) {
	n.CancelTimer(name)
	n.timers = append(n.timers, timer{name, n.Now + max(delayMs, 1)})
	slices.SortStableFunc(n.timers, func(a, b timer) int { return a.at - b.at })
}

// CancelTimer stops a timer, if it is set.
func (n *Node) CancelTimer(name string) {
	n.timers = slices.DeleteFunc(n.timers, func(t timer) bool { return t.name == name })
}

// Run serves stdin until it ends. It calls newServer at each start and restart of the node. The
// messages are one value of each struct type that nodes send to each other.
func Run(newServer func(*Node) Server, maxElectionTimeoutMs int, messages ...any) {
	// Stdout belongs to the protocol, so fmt.Println goes to stderr.
	os.Stdout = os.Stderr
	defer stdout.Flush()
	for _, message := range messages {
		messageType := reflect.TypeOf(message)
		requireExported(messageType)
		if _, ok := messageType.FieldByName("Type"); ok {
			panic(fmt.Sprintf("rename %T.Type: a message's type is its struct's name", message))
		}
		messageTypes[messageType.Name()] = messageType
	}
	var node *Node
	var server Server
	for in := read(); in != nil; in = read() {
		switch {
		case in.kind == "init":
			node = start(in, maxElectionTimeoutMs)
			server = newServer(node)
			if !node.lockstep {
				node.runInRealTime(server)
				return
			}
		case node == nil:
			// In real time, a peer may start before this node does.
			continue
		default:
			node.Now = in.Now
			node.deliver(server, in)
		}
		node.idle(server.State())
		must(stdout.Flush())
	}
}

var (
	stdin        = json.NewDecoder(os.Stdin)
	stdout       = bufio.NewWriter(os.Stdout)
	messageTypes = map[string]reflect.Type{}
	checkedTypes = map[reflect.Type]bool{}
)

type timer struct {
	name string
	at   int
}

type input struct {
	Src  string
	Now  int
	Body json.RawMessage
	kind string
}

func start(in *input, maxElectionTimeoutMs int) *Node {
	body := decode[struct {
		MsgID           int      `json:"msg_id"`
		NodeID          string   `json:"node_id"`
		NodeIDs         []string `json:"node_ids"`
		SnapshotEntries int      `json:"snapshot_entries"`
		Lockstep        int
		Seed            int64
		Stored          map[string]json.RawMessage
	}](in.Body)
	initOK := Object{"type": "init_ok", "in_reply_to": body.MsgID}
	if body.Lockstep > 0 {
		initOK["lockstep"] = 1
		initOK["election_timeout"] = maxElectionTimeoutMs
	} else {
		body.Seed = rand.Int63()
	}
	write(body.NodeID, in.Src, initOK)
	isSelf := func(id string) bool { return id == body.NodeID }
	return &Node{
		ID:              body.NodeID,
		Peers:           slices.DeleteFunc(body.NodeIDs, isSelf),
		Now:             in.Now,
		Rand:            rand.New(rand.NewSource(body.Seed)),
		SnapshotEntries: body.SnapshotEntries,
		lockstep:        body.Lockstep > 0,
		stored:          body.Stored,
	}
}

func (n *Node) deliver(server Server, in *input) {
	switch {
	case in.Src == "lab":
		n.fireTimers(server)
	case strings.HasPrefix(in.Src, "c"):
		body := decode[struct {
			Request
			Key any `json:"key"` // Maelstrom's keys are integers.
		}](in.Body)
		body.Request.Key = fmt.Sprint(body.Key)
		body.Request.Client = in.Src
		server.OnRequest(body.Request)
	default:
		message := reflect.New(messageTypes[in.kind])
		must(json.Unmarshal(in.Body, message.Interface()))
		server.OnMessage(in.Src, message.Elem().Interface())
	}
}

func (n *Node) fireTimers(server Server) {
	for len(n.timers) > 0 && n.timers[0].at <= n.Now {
		name := n.timers[0].name
		n.CancelTimer(name)
		server.OnTimer(name)
	}
}

// idle ends a step. It reports the state if it has changed, with only the new end of the log.
func (n *Node) idle(state State) {
	body := Object{"type": "idle", "wake": nil}
	if len(n.timers) > 0 {
		body["wake"] = n.timers[0].at
	}
	log := state.Log
	state.Log = nil
	fields := encode(state)
	if old := &n.reported; !bytes.Equal(fields, old.fields) || !slices.Equal(log, old.log) {
		same := 0
		if state.SnapshotIndex == old.snapshotIndex {
			for same < min(len(log), len(old.log)) && log[same] == old.log[same] {
				same++
			}
		}
		state.Log = log[same:]
		body["state"] = struct {
			State
			LogFrom int `json:"log_from"`
		}{state, state.SnapshotIndex + same + 1}
		old.fields = fields
		// Without a copy, a change in place would go unnoticed.
		old.log = slices.Clone(log)
		old.snapshotIndex = state.SnapshotIndex
	}
	write(n.ID, "lab", body)
}

func (n *Node) runInRealTime(server Server) {
	inputs := make(chan *input)
	go func() {
		for in := read(); in != nil; in = read() {
			inputs <- in
		}
		close(inputs)
	}()
	started := time.Now()
	for {
		must(stdout.Flush())
		var wake <-chan time.Time
		if len(n.timers) > 0 {
			wake = time.After(time.Duration(n.timers[0].at-n.Now) * time.Millisecond)
		}
		var in *input
		select {
		case <-wake:
		case in = <-inputs:
			if in == nil {
				return
			}
		}
		n.Now = int(time.Since(started).Milliseconds())
		if in != nil {
			n.deliver(server, in)
		}
		n.fireTimers(server)
	}
}

// requireExported panics if encoding/json would silently leave out a field of the type.
func requireExported(t reflect.Type) {
	if t == nil || checkedTypes[t] {
		return
	}
	checkedTypes[t] = true
	switch t.Kind() {
	case reflect.Array, reflect.Map, reflect.Pointer, reflect.Slice:
		requireExported(t.Elem())
	case reflect.Struct:
		for _, field := range reflect.VisibleFields(t) {
			if !field.IsExported() && !field.Anonymous {
				panic(fmt.Sprintf("capitalize %v.%s, or JSON leaves it out", t, field.Name))
			}
			requireExported(field.Type)
		}
	}
}

// read returns the next input, or nil at the end of stdin.
func read() *input {
	var in input
	err := stdin.Decode(&in)
	if err == io.EOF {
		return nil
	}
	must(err)
	in.kind = decode[struct{ Type string }](in.Body).Type
	return &in
}

func write(src, dest string, body any) {
	fmt.Fprintf(stdout, `{"src":%q,"dest":%q,"body":%s}`+"\n", src, dest, encode(body))
}

func encode(value any) []byte {
	data, err := json.Marshal(value)
	must(err)
	return data
}

func decode[T any](data []byte) (value T) {
	must(json.Unmarshal(data, &value))
	return value
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
