"""A key-value store on an unchanged PySyncObj, as a node for `tenure lab test`.

The adapter replaces the library's transport and clock, copies its files to the simulated disk, and
reads its private fields for the checkers. README.md explains the choices.
"""

import base64
import json
import os
import pickle
import random
import sys
import tempfile
import time

import pysyncobj.syncobj
from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, replicated
from pysyncobj.node import Node
from pysyncobj.transport import Transport

ELECTION_TIMEOUT_MS = 1400
# The library limits some loops by time, so the clock must advance while it sends.
SEND_DURATION_MS = 5
ROLES = ["follower", "candidate", "leader"]
FILES = ["journal", "journal.meta", "dump"]


def encode_bytes(data):
    return {"base64": base64.b64encode(data).decode()}


def decode_bytes(value):
    return base64.b64decode(value["base64"]) if "base64" in value else value


ENCODER = json.JSONEncoder(default=encode_bytes)
DECODER = json.JSONDecoder(object_hook=decode_bytes)


class Machine:
    """A node's clock, disk and output. The disk is the current directory."""

    def __init__(self, name, now_ms, stored):
        self.name = name
        self.now_ms = now_ms
        self.stored = stored
        for file_name in os.listdir():
            os.remove(file_name)
        for file_name, content in stored.items():
            with open(file_name, "wb") as file:
                file.write(content)

    def seconds(self):
        return self.now_ms / 1000

    def send(self, dest, body):
        """Sends a message, after storing all that the library has written before it."""
        changed = {}
        for file_name in filter(os.path.exists, FILES):
            with open(file_name, "rb", buffering=0) as file:
                content = file.read()
            if content != self.stored.get(file_name):
                changed[file_name] = content
        if changed:
            self.stored.update(changed)
            self.write_line("lab", {"type": "store", "values": changed})
        self.write_line(dest, body)

    def write_line(self, dest, body):
        print(ENCODER.encode({"src": self.name, "dest": dest, "body": body}))


class Connection:
    """One end of a link with TCP's guarantee: nothing arrives after a loss or a restart.

    A pair of ports identifies a connection. An end that restarts or misses a message takes a new
    port, and discards all messages to the old one.
    """

    def __init__(self, transport, peer, port):
        self.transport = transport
        self.peer = peer
        self.reopen(port, None)
        self.send({"type": "connect"})

    def reopen(self, port, peer_port):
        self.port = port
        self.peer_port = peer_port
        self.sent = 0
        self.received = 0
        self.transport._onNodeDisconnected(self.peer)
        self.transport._onNodeConnected(self.peer)

    def send(self, message):
        header = [self.port, self.peer_port, self.sent]
        self.sent += 1
        self.transport.machine.send(self.peer.id, {**message, "tcp": header})

    def receive(self, message):
        source_port, dest_port, sequence = message.pop("tcp")
        if source_port != self.peer_port:
            self.reopen(self.port, source_port)
        if dest_port == self.port and sequence != self.received:
            self.reopen(self.port + 1, self.peer_port)
        if dest_port != self.port:
            self.send({"type": "connect"})
            return
        self.received += 1
        if message["type"] != "connect":
            self.transport._onMessageReceived(self.peer, message)


class SimulatedTransport(Transport):
    def __init__(self, machine):
        super().__init__(None, None, [])
        self.machine = machine
        self.connections = {}

    def connect(self, peer):
        self.connections[peer.id] = Connection(self, peer, port=random.getrandbits(30))

    def send(self, node, message):
        self.machine.now_ms += SEND_DURATION_MS
        self.connections[node.id].send(message)
        return True


class Store(SyncObj):
    """The replicated state machine. Reads go through the log too."""

    def __init__(self, name, peers, transport, snapshot_entries):
        conf = SyncObjConf(
            autoTick=False,
            useFork=False,
            commandsWaitLeader=False,
            appendEntriesPeriod=0.25,
            raftMinTimeout=0.8,
            raftMaxTimeout=ELECTION_TIMEOUT_MS / 1000,
            journalFile="journal",
            fullDumpFile="dump",
            logCompactionMinEntries=snapshot_entries or sys.maxsize,
            logCompactionMinTime=sys.maxsize,
        )
        super().__init__(Node(name), peers, conf, nodeClass=Node, transport=transport)
        self.values = {}

    @replicated
    def execute(self, request):
        kind = request["type"]
        key = request["key"]
        if kind != "write" and key not in self.values:
            return {"type": "error", "code": 20}
        if kind == "read":
            return {"type": "read_ok", "value": self.values[key]}
        if kind == "cas" and self.values[key] != request["from"]:
            return {"type": "error", "code": 22}
        self.values[key] = request["to" if kind == "cas" else "value"]
        return {"type": f"{kind}_ok"}


class Adapter:
    """A node from one `init` to the next."""

    def __init__(self, client, now_ms, init):
        name = init["node_id"]
        self.machine = Machine(name, now_ms, init["stored"])
        # gzip writes time.time() into each snapshot.
        time.time = pysyncobj.syncobj.monotonicTime = self.machine.seconds
        random.seed(init["seed"])
        self.reported = None
        self.reply(
            client,
            init,
            {
                "type": "init_ok",
                "lockstep": 1,
                "election_timeout": ELECTION_TIMEOUT_MS,
                "ordered_links": True,
            },
        )
        peers = [Node(peer) for peer in init["node_ids"] if peer != name]
        self.transport = SimulatedTransport(self.machine)
        self.store = Store(name, peers, self.transport, init["snapshot_entries"])
        for peer in peers:
            self.transport.connect(peer)

    def step(self, source, now_ms, body):
        self.machine.now_ms = max(self.machine.now_ms, now_ms)
        if source in self.transport.connections:
            self.transport.connections[source].receive(body)
        elif body["type"] in ("read", "write", "cas"):
            self.on_request(source, body)
        self.store.doTick()
        self.idle()

    def on_request(self, client, request):
        def on_result(response, reason):
            is_known = reason == FAIL_REASON.SUCCESS
            self.reply(client, request, response if is_known else {"type": "error", "code": 13})

        if self.store._isLeader():
            self.store.execute(request, callback=on_result)
        else:
            self.reply(client, request, {"type": "error", "code": 11})

    def reply(self, client, request, response):
        self.machine.send(client, {**response, "in_reply_to": request["msg_id"]})

    def idle(self):
        timer = "newAppendEntriesTime" if self.store._isLeader() else "raftElectionDeadline"
        body = {"type": "idle", "wake": int(self.private(timer) * 1000) + 1}
        state = self.state()
        if state != self.reported:
            self.reported = state
            body["state"] = {**state, "log": [describe(entry) for entry in state["log"]]}
        self.machine.send("lab", body)
        sys.stdout.flush()

    def state(self):
        # The journal's first entry is a placeholder of term 0, or is part of the snapshot.
        (_, first_index, first_term), *log = self.private("raftLog")[:]
        state = {
            "role": ROLES[self.private("raftState")],
            "term": self.private("raftCurrentTerm"),
            "voted_for": self.private("votedForNodeId"),
            "commit_index": self.private("raftCommitIndex"),
            "snapshot_index": first_index,
            "snapshot_term": first_term,
            "log": log,
        }
        if self.store._isLeader():
            for key, field in [("next_index", "raftNextIndex"), ("match_index", "raftMatchIndex")]:
                state[key] = {node.id: index for node, index in self.private(field).items()}
        return state

    def private(self, field):
        return getattr(self.store, f"_SyncObj__{field}")


def describe(entry):
    """Decodes a journal entry: a type byte and, unless it is a no-op, a pickled method call."""
    data, _, term = entry
    if len(data) == 1:
        return {"term": term, "command": None}
    arguments = pickle.loads(data[1:])[1]
    return {"term": term, "command": arguments[0]}


def main():
    adapter = None
    for line in sys.stdin:
        message = DECODER.decode(line)
        if message["body"]["type"] == "init":
            if adapter:
                adapter.store.destroy()
            adapter = Adapter(message["src"], message["now"], message["body"])
        adapter.step(message["src"], message["now"], message["body"])


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        main()
