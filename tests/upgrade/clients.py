"""The clients that run throughout an upgrade, on both protocols."""

import contextlib
import itertools
import json
import random
import re
import time
from base64 import b64encode

import requests
from kazoo.client import KazooState
from kazoo.exceptions import ConnectionLoss

from tests.harness import programs
from tests.harness.processes import CommandFailed
from tests.harness.waiting import eventually
from tests.upgrade.tenants import PASSWORD, retried


def etcdctl(cluster, *arguments):
    """Runs an idempotent command until it succeeds, and returns its output."""
    return retried(arguments[0], lambda: cluster.ctl(*arguments, program=programs.etcdctl()))


def put(cluster, key, value):
    """Writes a key, and returns the revision."""
    return json.loads(etcdctl(cluster, "put", key, value, "-w", "json"))["header"]["revision"]


def counted_keys(cluster):
    return set(etcdctl(cluster, "get", "--prefix", "count/", "--keys-only").split())


def generate_load(member):
    """Sends 200 puts, at most 100 a second. It uses JSON, since `tenure bench` cannot log in."""
    # The requests fail while the member is stopped.
    with contextlib.suppress(requests.RequestException), requests.Session() as session:

        def post(path, **fields):
            response = session.post(f"{member.url}/v3/{path}", json=fields, timeout=10)
            response.raise_for_status()
            return response.json()

        login = post("auth/authenticate", name="root", password=PASSWORD)
        session.headers["Authorization"] = login["token"]
        for _ in range(200):
            key = b64encode(f"load/{random.randrange(1000)}".encode())
            value = b64encode(random.randbytes(random.randint(16, 2000)))
            post("kv/put", key=key.decode(), value=value.decode())
            time.sleep(0.01)


class EtcdClients:
    """A lease holder, a writer, and a watcher of its keys."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.numbers = itertools.count()
        self.acknowledged = set()
        lease = etcdctl(cluster, "lease", "grant", 30).split()[1]
        etcdctl(cluster, "put", "leased", "value", f"--lease={lease}")
        self._start("lease", "keep-alive", lease)
        self.watch = self._start("watch", "--prefix", "count/", "--rev=1")

    def write(self):
        key = f"count/{next(self.numbers)}"
        with contextlib.suppress(CommandFailed):
            self.cluster.ctl("put", key, "", program=programs.etcdctl())
            self.acknowledged.add(key)

    def check(self):
        """Writes succeed, none is lost, the watch reports each once, and the lease lives."""
        count = len(self.acknowledged)
        eventually("puts succeed", lambda: len(self.acknowledged) >= count + 10)
        acknowledged = self.acknowledged.copy()
        stored = counted_keys(self.cluster)
        assert acknowledged <= stored
        eventually("the watch catches up", lambda: stored <= set(self._watched()))
        watched = self._watched()
        assert len(watched) == len(set(watched))
        assert set(watched) <= counted_keys(self.cluster)
        assert etcdctl(self.cluster, "get", "leased", "--print-value-only") == "value"

    def _watched(self):
        self.watch.check_running()
        return re.findall(r"^(count/\d+)\n", self.watch.log(), re.MULTILINE)

    def _start(self, verb, *arguments):
        command = self.cluster.ctl_command(verb, *arguments, program=programs.etcdctl())
        return self.cluster.sandbox.start(verb, *command)


class ZooKeeperSession:
    """One session of kazoo, which has an ephemeral znode and a watch, and creates znodes."""

    def __init__(self, client):
        self.client = client
        self.id, _ = client.client_id
        self.states = []
        self.acknowledged = []
        self.watched = set()
        client.add_listener(self.states.append)
        client.create("/ephemeral", ephemeral=True)
        client.create("/queue")
        # kazoo's `ChildrenWatch` stops for good if a connection breaks just after a response.
        client.add_listener(lambda state: self._watch() if state == KazooState.CONNECTED else None)
        self._watch()

    def _watch(self, event=None):
        if event is None or event.type != "NONE":
            listing = self.client.get_children_async("/queue", self._watch)
            listing.rawlink(lambda it: self.watched.update(it.value or []))

    def write(self):
        with contextlib.suppress(ConnectionLoss):
            path = self.client.create("/queue/item-", sequence=True)
            self.acknowledged.append(path.removeprefix("/queue/"))

    def check(self):
        """The session and its znode live, writes succeed, none is lost, and the watch sees them."""
        count = len(self.acknowledged)
        eventually("creates succeed", lambda: len(self.acknowledged) >= count + 3)
        acknowledged = self.acknowledged.copy()
        assert acknowledged == sorted(set(acknowledged))
        assert set(acknowledged) <= set(
            retried("a list", lambda: self.client.get_children("/queue"))
        )
        eventually("the watch catches up", lambda: self.watched.issuperset(acknowledged))
        assert KazooState.LOST not in self.states
        ephemeral = retried("a stat", lambda: self.client.exists("/ephemeral"))
        assert ephemeral.ephemeralOwner == self.id
