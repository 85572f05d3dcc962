"""Runs random programs against ZooKeeper and Tenure, and compares every response and event.

A program has three sessions. In each step, one session sends a few pipelined requests. Then every
session sends a sync, and collects the frames that it receives. For the comparison, zxids and
session ids are numbered in order of first appearance. Timestamps are checked for plausibility, and
then left out.
"""

import collections
import time

from tests.harness.cluster import Cluster
from tests.zookeeper import wire
from tests.zookeeper.generator import Generator
from tests.zookeeper.tools import reference_server

STEPS = 60
SESSIONS = 3
CREATES = {wire.CREATE, wire.CREATE2, wire.CREATE_CONTAINER, wire.CREATE_TTL}
WRITES = CREATES | {wire.DELETE, wire.SET_DATA, wire.SET_ACL, wire.MULTI, wire.CLOSE}
ACTIONS = ["authenticate"] * 2 + ["reconnect"] * 2 + ["close"] + ["send"] * 35


class Run:
    """The execution of one program on one system, ZooKeeper or Tenure."""

    def __init__(self, servers, seed):
        self.generator = Generator(seed)
        # A standalone server appears three times, so that both systems draw the same numbers.
        self.addresses = (servers.connect_string.split(",") * SESSIONS)[:SESSIONS]
        self.history = []
        self.names = {0: 0, -1: -1}
        self.times = {}
        self.last_zxids = [0] * SESSIONS
        self.sessions = [wire.Session(address) for address in self.addresses]
        self.sessions[0].create(self.generator.root)
        for session in self.sessions:
            session.call(wire.SYNC, "/")

    def step(self):
        """Runs the next step, and returns the normalized frames of each session."""
        generator = self.generator
        number = generator.randrange(SESSIONS)
        address = generator.choice(self.addresses)
        action = generator.choice(ACTIONS)
        requests = [generator.request() for _ in range(generator.choice([1, 1, 2, 4]))]
        if action == "authenticate":
            requests = [(wire.AUTH, 0, "digest", generator.choice(["u:p", "u:p", "v:q"]))]
        elif action == "reconnect":
            session = self.sessions[number]
            self.connect(number, address, resumes=session, last_zxid=self.last_zxids[number])
        elif action == "close":
            requests = [(wire.CLOSE,)]
        self.history.append(f"session {number}: {action} {requests}")

        responses = self.sessions[number].exchange(*requests)
        generator.zxids += [it.zxid for it in responses if it.opcode in WRITES and not it.error]
        if action == "close":
            self.connect(number, address)
        frames = self.collect_events()
        frames[number] = responses + frames[number]
        if action == "close":
            # ZooKeeper deletes a session's znodes in the order of a hash set.
            frames = [sorted(own, key=repr) for own in frames]
        return [[self.normalize(owner, it) for it in own] for owner, own in enumerate(frames)]

    def connect(self, number, address, **options):
        self.sessions[number].disconnect()
        self.sessions[number] = wire.Session(address, **options)

    def collect_events(self):
        """Returns the events that each session receives before the response to a sync."""
        for session in self.sessions:
            session.send((wire.SYNC, "/"))
        events = [[] for _ in self.sessions]
        for number, session in enumerate(self.sessions):
            while (frame := session.receive()).opcode == "event":
                events[number].append(frame)
        return events

    def normalize(self, number, frame):
        is_exact = True
        if frame.opcode not in ("event", wire.AUTH):
            assert frame.zxid >= self.last_zxids[number], f"the zxid goes back in {frame}"
            self.last_zxids[number] = frame.zxid
            # Tenure also assigns a zxid when a session moves to another server, so the zxids of
            # reads cannot be compared.
            is_exact = frame.opcode in WRITES and frame.error != wire.MARSHALLING_ERROR
        zxid = self.name(frame.zxid) if is_exact else None
        return frame._replace(zxid=zxid, body=self.normalize_body(frame.body))

    def normalize_body(self, body):
        if isinstance(body, list):
            return [self.normalize_body(part) for part in body]
        if not isinstance(body, dict):
            return body
        for zxid_field, time_field in (("czxid", "ctime"), ("mzxid", "mtime")):
            time_ms = body.pop(time_field)
            assert self.times.setdefault(body[zxid_field], time_ms) == time_ms
            assert abs(time_ms / 1000 - time.time()) < 600
        return {
            field: self.name(value) if field.endswith(("zxid", "owner")) else value
            for field, value in body.items()
        }

    def name(self, number):
        return self.names.setdefault(number, len(self.names))

    def end(self):
        for session in self.sessions:
            session.exchange((wire.CLOSE,))
            session.disconnect()


def compare(zookeeper, tenure, first_seed, count):
    outcomes = collections.Counter()
    for seed in range(first_seed, first_seed + count):
        reference = Run(zookeeper, seed)
        subject = Run(tenure, seed)
        for _ in range(STEPS):
            expected = reference.step()
            found = subject.step()
            assert found == expected, "\n".join(
                [f"seed {seed}:", *reference.history, f"ZooKeeper {expected}", f"Tenure    {found}"]
            )
            for frames in found:
                outcomes.update("event" if it.opcode == "event" else it.error for it in frames)
        reference.end()
        subject.end()
    print(f"frames by error code: {dict(outcomes)}")


def test_random_programs(sandbox, seed, quick):
    """1,000 random programs get the same responses and events as from ZooKeeper."""
    zookeeper = reference_server(sandbox).start()
    tenure = Cluster(sandbox, 3, zookeeper=True).start()
    compare(zookeeper, tenure, seed, 20 if quick else 1000)


def test_random_programs_with_skip_acl(sandbox, seed):
    """--zookeeper-skip-acl has the effect of ZooKeeper's skipACL on 20 random programs."""
    zookeeper = reference_server(sandbox, "-Dzookeeper.skipACL=yes").start()
    tenure = Cluster(sandbox, 3, "--zookeeper-skip-acl", zookeeper=True).start()
    compare(zookeeper, tenure, seed, 20)
