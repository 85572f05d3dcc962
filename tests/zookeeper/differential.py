"""Runs random programs against ZooKeeper and Tenure, and compares every response and event.

Usage: differential.py ZOOKEEPER TENURE FIRST_SEED COUNT

A program has three sessions. In each step, one session sends a few pipelined requests. Then every
session sends a sync, and collects the frames that it receives. For the comparison, zxids and
session ids are numbered in order of first appearance. Timestamps are checked for plausibility, and
then left out.
"""

import collections
import random
import sys
import time

from wire import *

STEPS, SESSIONS = 60, 3
WRITES = {CREATE, CREATE2, CREATE_CONTAINER, CREATE_TTL, DELETE, SET_DATA, SET_ACL, MULTI, CLOSE}
NAMES = ["", "/a", "/a", "/a", "/b", "/b", "/ab", "/a/x", "/a/x", "/a/y", "/b/x", "/a/x/z", "/a/0000000001", "/é ..."]
INVALID = ["/a/", "/a/.", "/a/..", "//a", "/a//x", "/none/..", "/a\x01", "/a\ue000"]
ANN = "u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ="
IDS = [("world", "anyone")] * 3 + [("digest", ANN), ("auth", ""), ("ip", "127.0.0.1"), ("ip", "127.0.0.0/8"), ("ip", "10.0.0.0/8")]
BAD_IDS = [("world", "all"), ("digest", "u"), ("digest", "a:b:c"), ("ip", "host"), ("sasl", "u"), ("other", "x")]


class Program(random.Random):
    """A seeded generator of requests.

    `zxids` lists the zxids of the writes so far. Their values differ between the servers, but their
    number does not, so both servers get equivalent requests.
    """

    def begin(self, seed):
        self.root, self.zxids = f"/p{seed}", [0]
        return self

    def path(self):
        if self.random() < 0.05:
            return self.choice([self.root + name for name in INVALID] + ["a", "a/b"])
        return self.root + self.choice(NAMES)

    def acl(self):
        if self.random() < 0.8:
            return OPEN
        perms = lambda: self.choice([31, 31, 1, 17, 30, 0, self.randrange(32)])
        return [(perms(), *self.choice(IDS if self.random() < 0.9 else BAD_IDS)) for _ in range(self.choice([0, 1, 1, 2, 3]))]

    def version(self):
        return self.choice([-1, -1, -1, 0, 0, 1, 2, -2])

    def write(self, is_in_multi):
        data = self.choice([None, b"", b"x", self.randbytes(9)])
        create = lambda opcode, *rest: (opcode, self.path(), data, self.acl(), *rest)
        choices = [
            (8, lambda: create(self.choice([CREATE, CREATE2]), self.choice([0, 0, 0, 0, 1, 1, 2, 3, 4] + [7] * (not is_in_multi)))),
            (1, lambda: create(CREATE_CONTAINER, 4)),
            (1, lambda: create(CREATE_TTL, self.choice([5, 6]), Long(self.choice([3600000, 3600000, 0, 1 << 40])))),
            (5, lambda: (DELETE, self.path(), self.version())),
            (5, lambda: (SET_DATA, self.path(), data, self.version())),
            (2, lambda: (CHECK, self.path(), self.version()) if is_in_multi else (SET_ACL, self.path(), self.acl(), self.version())),
        ]
        return self.choices([draw for _, draw in choices], [weight for weight, _ in choices])[0]()

    def request(self):
        paths = lambda: [self.root + name for name in sorted(set(self.choices(NAMES, k=self.randrange(3))))]
        watched = lambda *opcodes: (self.choice(opcodes), self.path(), self.random() < 0.7)
        since = lambda: Long(self.zxids[-self.randint(1, min(len(self.zxids), 8))])
        choices = [
            (22, lambda: self.write(False)),
            (6, lambda: multi(MULTI, [self.write(True) for _ in range(self.choice([0, 1, 2, 2, 3]))])),
            (16, lambda: watched(EXISTS, GET_DATA, GET_CHILDREN, GET_CHILDREN2)),
            (1, lambda: multi(MULTI_READ, [watched(GET_DATA, GET_CHILDREN) for _ in range(self.randrange(4))])),
            (4, lambda: (self.choice([GET_ACL, GET_ACL, COUNT, SYNC]), self.path())),
            (1, lambda: (GET_EPHEMERALS, self.choice([self.root + "/a", "/", "", None]))),
            (2, lambda: (ADD_WATCH, self.root + self.choice(NAMES), self.choice([0, 1]))),
            (3, lambda: (self.choice([CHECK_WATCHES, REMOVE_WATCHES]), self.path(), self.randint(1, 5))),
            (1, lambda: (SET_WATCHES, since(), paths(), paths(), paths())),
            (1, lambda: (SET_WATCHES2, since(), paths(), paths(), paths(), paths(), paths())),
            (1, lambda: (self.choice([PING, WHO_AM_I]),)),
        ]
        return self.choices([draw for _, draw in choices], [weight for weight, _ in choices])[0]()


class Run:
    """The execution of one program on one system, ZooKeeper or Tenure."""

    def __init__(self, servers, seed):
        self.program, self.servers = Program(seed).begin(seed), servers.split(",")
        self.names, self.times, self.seen = {0: 0, -1: -1}, {}, [0] * SESSIONS
        self.sessions = [Session(self.servers[number % len(self.servers)]) for number in range(SESSIONS)]
        self.sessions[0].call(CREATE, self.program.root, b"", OPEN, 0)
        for session in self.sessions:
            session.call(SYNC, "/")

    def step(self):
        program, number = self.program, self.program.randrange(SESSIONS)
        server, fate = self.servers[program.randrange(3) % len(self.servers)], program.randrange(40)
        requests = [program.request() for _ in range(program.choice([1, 1, 2, 4]))]
        if fate < 2:
            requests = [(AUTH, 0, "digest", program.choice(["u:p", "u:p", "v:q"]))]
        elif fate < 4:
            self.sessions[number].disconnect()
            self.sessions[number] = Session(server, resumes=self.sessions[number], last_zxid=self.seen[number])
        elif fate == 4:
            requests = [(CLOSE,)]
        frames = {number: self.sessions[number].exchange(*requests)}
        program.zxids += [zxid for opcode, zxid, error, _ in frames[number] if opcode in WRITES and not error]
        if fate == 4:
            self.sessions[number].disconnect()
            self.sessions[number] = Session(server)
        for session in self.sessions:
            session.send((SYNC, "/"))
        for other, session in enumerate(self.sessions):
            own = frames.setdefault(other, [])
            while (frame := session.receive())[0] == "event":
                own.append(frame)
            # Sort the frames after a close: ZooKeeper deletes a session's znodes in the order of a
            # hash set.
            frames[other] = [self.normal(other, frame) for frame in (sorted(own, key=repr) if fate == 4 else own)]
        return (number, requests), frames

    def normal(self, number, frame):
        opcode, zxid, error, body = frame
        if opcode not in ("event", AUTH):
            assert zxid >= self.seen[number], f"the zxid goes back in {frame}"
            self.seen[number] = zxid
        # Tenure also assigns a zxid when a session moves to another server, so the zxids of reads
        # cannot be compared.
        is_exact = opcode in ("event", AUTH) or opcode in WRITES and error != -5
        return opcode, self.name(zxid) if is_exact else None, error, self.normal_body(body)

    def name(self, number):
        return self.names.setdefault(number, len(self.names))

    def normal_body(self, body):
        if isinstance(body, list):
            return [self.normal_body(part) for part in body]
        if not isinstance(body, dict):
            return body
        for zxid, at in (("czxid", "ctime"), ("mzxid", "mtime")):
            assert self.times.setdefault(body[zxid], body[at]) == body[at] and abs(body.pop(at) / 1000 - time.time()) < 600, body
        return {field: self.name(value) if field.endswith(("zxid", "owner")) else value for field, value in body.items()}

    def end(self):
        for session in self.sessions:
            session.exchange((CLOSE,))
            session.disconnect()


def main(zookeeper, tenure, first, count):
    seen = collections.Counter()
    for seed in range(int(first), int(first) + int(count)):
        runs, history = [Run(zookeeper, seed), Run(tenure, seed)], []
        for _ in range(STEPS):
            (step, expected), (_, found) = runs[0].step(), runs[1].step()
            history.append(step)
            if expected != found:
                print(*history, sep="\n")
                sys.exit(f"FAILED: seed {seed} differs after the last of these steps:\nZooKeeper {expected}\nTenure    {found}")
            seen.update(frame[2] if frame[0] != "event" else "event" for frames in found.values() for frame in frames)
        for run in runs:
            run.end()
    print(f"ok: {count} programs from seed {first} are equal; by error code: {dict(seen)}")


main(*sys.argv[1:])
