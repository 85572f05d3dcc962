"""The network, disk and clock of one node. You need not change this file.

Under `tenure lab test`, all three are simulated. If `init` does not offer lockstep, as on
Maelstrom, timers run in real time and nothing is stored.

Values are encoded as JSON when you pass them, so you may change them afterwards. In JSON, a tuple
becomes a list, and the keys of a dict become strings.
"""

import copy
import json
import queue
import random
import sys
import threading
import time

# The error codes for clients. Each promises that the request never takes effect.
NOT_LEADER = 11
KEY_NOT_FOUND = 20
CAS_MISMATCH = 22


class Node:
    """A node's connection to the outside, from its start until it crashes."""

    def __init__(self, init, now):
        self.id = init["node_id"]
        # The names of the other nodes.
        self.peers = [name for name in init["node_ids"] if name != self.id]
        # The time of the current input, in milliseconds.
        self.now = now
        # The contents of the disk when the node started.
        self.stored = init.get("stored", {})
        # The number of applied entries in the log at which to take a snapshot; None for never.
        self.snapshot_entries = init.get("snapshot_entries")
        self._lockstep = "lockstep" in init
        self._timers = {}
        self._reported_state = {}
        self._reported_log = []

    def send(self, dest, message):
        """Sends a dict with a "type" to another node."""
        _write(self.id, dest, message)

    def reply(self, request, response):
        """Sends a dict with a "type" to the client that made `request`."""
        _write(self.id, request["client"], {**response, "in_reply_to": request["msg_id"]})

    def forward(self, dest, request):
        """Passes a client's request to another node. It may be lost, but is never duplicated."""
        _write(request["client"], dest, request)

    def store(self, **values):
        """Writes all `values` to disk atomically. Other keys stay, and None deletes a key."""
        if self._lockstep:
            _write(self.id, "lab", {"type": "store", "values": values})

    def set_timer(self, name, delay_ms):
        """Schedules one call of `on_timer(name)`, in place of any timer with that name."""
        self._timers[name] = self.now + max(delay_ms, 1)

    def cancel_timer(self, name):
        """Stops a timer, if it is set."""
        self._timers.pop(name, None)

    def _wake(self):
        return min(self._timers.values(), default=None)

    def _fire_timers(self, raft):
        while self._timers and self._wake() <= self.now:
            name = min(self._timers, key=self._timers.get)
            del self._timers[name]
            raft.on_timer(name)

    def _deliver(self, raft, src, body):
        if src == "lab":
            self._fire_timers(raft)
        elif src.startswith("c"):
            # Maelstrom's keys are integers.
            raft.on_request({**body, "client": src, "key": str(body["key"])})
        else:
            raft.on_message(src, body)

    def _idle(self, state):
        """Ends a step. Reports the state if it has changed, with only the new end of the log."""
        idle = {"type": "idle", "wake": self._wake()}
        state = dict(state)
        log = list(state.pop("log", []))
        if state != self._reported_state or log != self._reported_log:
            snapshot_index = state.get("snapshot_index", 0)
            same = 0
            if snapshot_index == self._reported_state.get("snapshot_index", 0):
                for old, new in zip(self._reported_log, log):
                    if old != new:
                        break
                    same += 1
            idle["state"] = {**state, "log_from": snapshot_index + same + 1, "log": log[same:]}
            # Without copies, a change in place would go unnoticed.
            self._reported_state = copy.deepcopy(state)
            self._reported_log[same:] = copy.deepcopy(log[same:])
        _write(self.id, "lab", idle)


def run(new_raft, max_election_timeout_ms):
    """Serves stdin until it ends. Calls `new_raft(node)` at each start and restart of the node."""
    # Stdout belongs to the protocol, so print() goes to stderr.
    sys.stdout = sys.stderr
    node = None
    for line in sys.stdin:
        message = json.loads(line)
        body = message["body"]
        if body["type"] == "init":
            node = Node(body, message.get("now", 0))
            random.seed(body.get("seed"))
            init_ok = {"type": "init_ok", "in_reply_to": body["msg_id"]}
            if node._lockstep:
                init_ok.update(lockstep=1, election_timeout=max_election_timeout_ms)
            _write(node.id, message["src"], init_ok)
            raft = new_raft(node)
            if not node._lockstep:
                return _run_in_real_time(node, raft)
        elif node is None:
            # In real time, a peer may start before this node does.
            continue
        else:
            node.now = message["now"]
            node._deliver(raft, message["src"], body)
        node._idle(raft.state())
        _flush()


def _run_in_real_time(node, raft):
    lines = queue.SimpleQueue()

    def read():
        for line in sys.stdin:
            lines.put(line)
        lines.put("")

    threading.Thread(target=read, daemon=True).start()
    start = time.monotonic()
    while True:
        _flush()
        wake = node._wake()
        try:
            line = lines.get(timeout=None if wake is None else (wake - node.now) / 1000)
        except queue.Empty:
            line = None
        if line == "":
            return
        node.now = int((time.monotonic() - start) * 1000)
        if line:
            message = json.loads(line)
            node._deliver(raft, message["src"], message["body"])
        node._fire_timers(raft)


def _write(src, dest, body):
    line = json.dumps({"src": src, "dest": dest, "body": body}, separators=(",", ":"))
    sys.__stdout__.write(line + "\n")


def _flush():
    # Stderr comes first, so that a report shows it with the step that printed it.
    sys.stderr.flush()
    sys.__stdout__.flush()
