"""Runs three nodes of the command given as arguments, with Maelstrom's protocol and no lockstep.

The nodes must serve requests with integer keys, replace a leader, and exit at the end of stdin.
"""

import itertools
import json
import queue
import subprocess
import sys
import threading
import time

NAMES = ["n0", "n1", "n2"]
NOT_LEADER = {"type": "error", "code": 11}
# Requests for one key, and their exact responses.
SCRIPT = [
    ({"type": "read"}, {"type": "error", "code": 20}),
    ({"type": "write", "value": 0}, {"type": "write_ok"}),
    ({"type": "read"}, {"type": "read_ok", "value": 0}),
    ({"type": "cas", "from": 1, "to": 2}, {"type": "error", "code": 22}),
    ({"type": "cas", "from": 0, "to": 3}, {"type": "cas_ok"}),
]


class Cluster:
    def __init__(self, command):
        self.deadline = time.monotonic() + 60
        self.lines = queue.SimpleQueue()
        self.ids = itertools.count(1)
        self.leader = None
        self.nodes = {}
        for name in NAMES:
            node = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            threading.Thread(target=self.read, args=[node], daemon=True).start()
            self.nodes[name] = node

    def read(self, node):
        for line in node.stdout:
            self.lines.put(line)

    def send(self, src, dest, body):
        assert dest in NAMES, f"{src} sends {body} to {dest}"
        if body["type"] == "AppendEntries":
            self.leader = src
        if node := self.nodes.get(dest):
            message = {"id": next(self.ids), "src": src, "dest": dest, "body": body}
            node.stdin.write(json.dumps(message).encode() + b"\n")
            node.stdin.flush()

    def route(self, seconds, msg_id=None):
        """Delivers messages for some time, or until it can return the response to `msg_id`."""
        end = time.monotonic() + seconds
        assert end < self.deadline, "the cluster makes no progress"
        while (left := end - time.monotonic()) > 0:
            try:
                message = json.loads(self.lines.get(timeout=left))
            except queue.Empty:
                break
            if message["dest"] != "c1":
                self.send(**message)
            elif message["body"].pop("in_reply_to") == msg_id:
                return message["body"]
        return None

    def call(self, dest, request, expected, seconds=2):
        """Checks the response to a request. Returns False if the request is lost or refused."""
        msg_id = next(self.ids)
        self.send("c1", dest, {**request, "msg_id": msg_id})
        response = self.route(seconds, msg_id)
        assert response in (expected, NOT_LEADER, None), f"{request} gets {response}"
        return response == expected

    def await_leader(self):
        # No client sends anything meanwhile, so only a timer can start the election.
        self.leader = None
        while self.leader not in self.nodes:
            self.route(0.1)
        return self.leader

    def stop(self, name):
        self.nodes[name].stdin.close()
        assert self.nodes[name].wait(timeout=10) == 0
        del self.nodes[name]


def check(cluster):
    # A peer's message may arrive before init.
    cluster.send("n1", "n0", {"type": "RequestVote"})
    for name in NAMES:
        init = {"type": "init", "node_id": name, "node_ids": NAMES}
        assert cluster.call(name, init, {"type": "init_ok"}, seconds=10)
    # An election can leave a request's outcome unknown, so each attempt has a new key.
    for key in itertools.count():
        leader = cluster.await_leader()
        if all(cluster.call(leader, {**body, "key": key}, expected) for body, expected in SCRIPT):
            break
    cluster.stop(leader)
    read = {"type": "read", "key": key}
    while not cluster.call(cluster.await_leader(), read, {"type": "read_ok", "value": 3}):
        pass
    for name in list(cluster.nodes):
        cluster.stop(name)


def main():
    cluster = Cluster(sys.argv[1:])
    try:
        check(cluster)
    finally:
        for node in cluster.nodes.values():
            node.kill()
    print("real time    passed")


main()
