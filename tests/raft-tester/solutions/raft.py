"""The plainest Raft that the tutorial describes, for the Python starter.

It has no no-op entry, reads through the log, backs up by one entry, and retries only at heartbeats.
"""

import random

from node import CAS_MISMATCH, KEY_NOT_FOUND, NOT_LEADER, run

MIN_ELECTION_MS = 150
MAX_ELECTION_MS = 300
HEARTBEAT_MS = 50


class Raft:
    def __init__(self, node):
        self.node = node
        self.majority = (len(node.peers) + 1) // 2 + 1
        self.role = "follower"
        self.current_term = node.stored.get("term", 0)
        self.voted_for = node.stored.get("vote")
        self.log = node.stored.get("log", [])
        self.restore(node.stored.get("snapshot", {"index": 0, "term": 0, "data": {}}))
        self.votes = set()
        self.next_index = {}
        self.match_index = {}
        self.reset_election_timer()

    def state(self):
        return {
            "role": self.role,
            "term": self.current_term,
            "voted_for": self.voted_for,
            "log": self.log,
            "commit_index": self.commit_index,
            "next_index": self.next_index,
            "match_index": self.match_index,
            "last_applied": self.commit_index,
            "state_machine": self.data,
            "snapshot_index": self.snapshot["index"],
            "snapshot_term": self.snapshot["term"],
        }

    def on_timer(self, name):
        if name == "election":
            self.start_election()
        else:
            self.replicate()

    def on_message(self, src, message):
        if message["term"] > self.current_term:
            self.current_term = message["term"]
            self.voted_for = None
            self.persist()
            self.become_follower()
        handlers = {
            "RequestVote": self.on_request_vote,
            "RequestVoteReply": self.on_request_vote_reply,
            "AppendEntries": self.on_append_entries,
            "AppendEntriesReply": self.on_append_entries_reply,
            "InstallSnapshot": self.on_install_snapshot,
        }
        handlers[message["type"]](src, message)

    def on_request(self, request):
        if self.role != "leader":
            self.node.reply(request, {"type": "error", "code": NOT_LEADER})
            return
        self.log.append({"term": self.current_term, "command": request})
        self.persist()
        self.replicate()

    def send(self, dest, kind, **fields):
        self.node.send(dest, {"type": kind, "term": self.current_term, **fields})

    def persist(self):
        self.node.store(
            term=self.current_term, vote=self.voted_for, log=self.log, snapshot=self.snapshot
        )

    def position(self, index):
        assert index > self.snapshot["index"]
        return index - self.snapshot["index"] - 1

    def last_index(self):
        return self.snapshot["index"] + len(self.log)

    def term_at(self, index):
        if index == self.snapshot["index"]:
            return self.snapshot["term"]
        return self.log[self.position(index)]["term"] if index <= self.last_index() else None

    def last_entry(self):
        return [self.term_at(self.last_index()), self.last_index()]

    def reset_election_timer(self):
        self.node.set_timer("election", random.randint(MIN_ELECTION_MS, MAX_ELECTION_MS))

    def become_follower(self):
        if self.role == "leader":
            self.node.cancel_timer("heartbeat")
            self.reset_election_timer()
        self.role = "follower"

    def start_election(self):
        self.role = "candidate"
        self.current_term += 1
        self.voted_for = self.node.id
        self.votes = {self.node.id}
        self.persist()
        self.reset_election_timer()
        for peer in self.node.peers:
            self.send(peer, "RequestVote", last=self.last_entry())

    def on_request_vote(self, src, message):
        granted = (
            message["term"] == self.current_term
            and self.voted_for in (None, src)
            and message["last"] >= self.last_entry()
        )
        if granted:
            self.voted_for = src
            self.persist()
            self.reset_election_timer()
        self.send(src, "RequestVoteReply", granted=granted)

    def on_request_vote_reply(self, src, message):
        if self.role != "candidate" or message["term"] != self.current_term:
            return
        if message["granted"]:
            self.votes.add(src)
        if len(self.votes) >= self.majority:
            self.role = "leader"
            self.next_index = dict.fromkeys(self.node.peers, self.last_index() + 1)
            self.match_index = dict.fromkeys(self.node.peers, 0)
            self.node.cancel_timer("election")
            self.replicate()

    def replicate(self):
        for peer, index in self.next_index.items():
            if index <= self.snapshot["index"]:
                self.send(peer, "InstallSnapshot", snapshot=self.snapshot)
                continue
            self.send(
                peer,
                "AppendEntries",
                prev_index=index - 1,
                prev_term=self.term_at(index - 1),
                entries=self.log[self.position(index) :],
                commit=self.commit_index,
            )
        self.node.set_timer("heartbeat", HEARTBEAT_MS)

    def accept_leader(self, message):
        if message["term"] < self.current_term:
            return False
        self.become_follower()
        self.reset_election_timer()
        return True

    def on_append_entries(self, src, message):
        index = message["prev_index"]
        matches = index < self.snapshot["index"] or self.term_at(index) == message["prev_term"]
        success = self.accept_leader(message) and matches
        if success:
            for entry in message["entries"]:
                index += 1
                if index > self.snapshot["index"] and self.term_at(index) != entry["term"]:
                    self.log[self.position(index) :] = [entry]
            if message["entries"]:
                self.persist()
            self.commit(min(message["commit"], index))
        self.send(src, "AppendEntriesReply", success=success, index=index)

    def on_append_entries_reply(self, src, message):
        if self.role != "leader" or message["term"] != self.current_term:
            return
        if message["success"]:
            self.match_index[src] = max(self.match_index[src], message["index"])
            self.next_index[src] = self.match_index[src] + 1
            index = sorted([self.last_index(), *self.match_index.values()])[-self.majority]
            if index > self.commit_index and self.term_at(index) == self.current_term:
                self.commit(index)
        elif message["index"] < self.next_index[src]:
            self.next_index[src] = max(message["index"], self.match_index[src] + 1)

    def on_install_snapshot(self, src, message):
        snapshot = message["snapshot"]
        index = snapshot["index"]
        success = self.accept_leader(message)
        if success and index > self.commit_index:
            matches = self.term_at(index) == snapshot["term"]
            self.log = self.log[self.position(index + 1) :] if matches else []
            self.restore(snapshot)
            self.persist()
        self.send(src, "AppendEntriesReply", success=success, index=index)

    def restore(self, snapshot):
        self.snapshot = snapshot
        self.data = dict(snapshot["data"])
        self.commit_index = snapshot["index"]

    def commit(self, index):
        while self.commit_index < index:
            self.commit_index += 1
            request = self.log[self.position(self.commit_index)]["command"]
            response = self.apply(request)
            if self.role == "leader":
                self.node.reply(request, response)
        applied = self.commit_index - self.snapshot["index"]
        if self.node.snapshot_entries and applied >= self.node.snapshot_entries:
            term = self.term_at(self.commit_index)
            self.snapshot = {"index": self.commit_index, "term": term, "data": dict(self.data)}
            del self.log[:applied]
            self.persist()

    def apply(self, request):
        key = request["key"]
        if request["type"] == "write":
            self.data[key] = request["value"]
            return {"type": "write_ok"}
        if key not in self.data:
            return {"type": "error", "code": KEY_NOT_FOUND}
        if request["type"] == "read":
            return {"type": "read_ok", "value": self.data[key]}
        if self.data[key] != request["from"]:
            return {"type": "error", "code": CAS_MISMATCH}
        self.data[key] = request["to"]
        return {"type": "cas_ok"}


if __name__ == "__main__":
    run(Raft, MAX_ELECTION_MS)
