#!/usr/bin/env python3
"""Your Raft. Figure 2 of the paper specifies it: https://raft.github.io/raft.pdf"""

import random

from node import NOT_LEADER, run

MIN_ELECTION_MS = 150
MAX_ELECTION_MS = 300


class Raft:
    """One server. A crash discards this object, so keep all state in it, and none in globals."""

    def __init__(self, node):
        self.node = node
        self.role = "follower"
        self.current_term = 0
        self.voted_for = None
        self.reset_election_timer()

    def reset_election_timer(self):
        self.node.set_timer("election", random.randint(MIN_ELECTION_MS, MAX_ELECTION_MS))

    def on_timer(self, name):
        # TODO: Start an election (§5.2).
        print("timer", name)

    def on_message(self, src, message):
        # TODO: Handle RequestVote, AppendEntries and their replies.
        print("message from", src, message)

    def on_request(self, request):
        # TODO: As the leader, append the request to the log (§5.3).
        self.node.reply(request, {"type": "error", "code": NOT_LEADER})

    def state(self):
        """Returns what the tester checks and draws.

        Add these as you go: log (a list of dicts with term and command), commit_index,
        next_index, match_index, last_applied, state_machine, snapshot_index and snapshot_term.
        """
        return {"role": self.role, "term": self.current_term, "voted_for": self.voted_for}


if __name__ == "__main__":
    run(Raft, MAX_ELECTION_MS)
