"""Tests etcd3gw, a Python client of etcd's JSON gateway, while the leader is killed repeatedly.

etcd3gw leaves three tasks to its users, which this program implements: authenticating, failing over
to another member, and resuming a watch.
"""

import contextlib
import itertools
import os
import sys
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor, as_completed

import etcd3gw
import requests
from etcd3gw.exceptions import ConnectionFailedError, Etcd3Exception, WatchTimedOut

WRITERS = 8
# The number of writes per writer, and of lock acquisitions per contender, before the leader is
# killed and again afterwards.
ROUNDS = 25
TTL = 5

ENDPOINTS = [endpoint.split(":") for endpoint in sys.argv[1].split(",")]
CA = os.environ.get("SUITE_CA")
# The exceptions that indicate a lost connection. Watches and truncated responses raise those of the
# `requests` library, not etcd3gw's own.
CONNECTION_LOST = (ConnectionFailedError, requests.RequestException)


class Client(etcd3gw.Etcd3Client):
    """A client that starts at the member `first`, and fails over to the other members.

    Each thread needs its own client.
    """

    def __init__(self, first=0):
        self.others = itertools.cycle(ENDPOINTS[first + 1 :] + ENDPOINTS[: first + 1])
        host, port = ENDPOINTS[first]
        super().__init__(host, int(port), protocol="https" if CA else "http", ca_cert=CA)
        # Otherwise the environment variable REQUESTS_CA_BUNDLE would override `ca_cert`.
        self.session.trust_env = False
        if CA:
            self.retry(self.sign_in)

    def sign_in(self):
        self.session.headers.pop("Authorization", None)
        user = {"name": os.environ["SUITE_USER"], "password": os.environ["SUITE_PASSWORD"]}
        self.session.headers["Authorization"] = self.post(
            self.get_url("auth/authenticate"), json=user
        )["token"]

    def retry(self, operation, *arguments, **options):
        """Repeats an operation that may fail because of a killed leader or an invalid token.

        The operation must be safe to repeat.
        """
        while True:
            try:
                return operation(*arguments, **options)
            except CONNECTION_LOST:
                self.host, self.port = next(self.others)
                time.sleep(0.01)
            except Etcd3Exception as error:
                if not any(
                    text in str(error.detail_text)
                    for text in ("invalid auth token", "auth store is old")
                ):
                    raise
                self.retry(self.sign_in)

    def events_of(self, prefix, revision):
        """Yields all events of a prefix from a revision on.

        An etcd3gw watch reports no error when its connection is lost. Therefore each watch is
        cancelled after a second, and a new one resumes after the last event.
        """
        while True:
            events, cancel = self.retry(self.watch_prefix, prefix, start_revision=revision)
            ending = threading.Timer(1, cancel)
            ending.start()
            try:
                for event in events:
                    revision = int(event["kv"]["mod_revision"]) + 1
                    yield event
            finally:
                ending.cancel()
                cancel()


def kill_leader():
    """Has the driver kill and restart the leader, and waits until that is done.

    The restarted member may not serve requests yet.
    """
    print("kill", flush=True)
    answer = sys.stdin.readline()
    assert answer == "killed\n", answer


def run_all(tasks):
    """Runs each task, a tuple of a function and its arguments, in its own thread.

    Raises as soon as one task fails, since the remaining tasks may be waiting for it.
    """
    threads = ThreadPoolExecutor(len(tasks))
    for done in as_completed([threads.submit(*task) for task in tasks]):
        done.result()


def check_keys(client):
    client.put("keys/a", "1")
    [(value, first)] = client.get("keys/a", metadata=True)
    assert (value, first["key"], first["version"]) == (b"1", b"keys/a", "1"), first
    assert client.replace("keys/a", "1", "2") and not client.replace("keys/a", "1", "3")
    assert client.create("keys/b", b"\0\xff") and not client.create("keys/b", "4")
    assert client.get("keys/a", revision=int(first["mod_revision"])) == [b"1"]

    found = client.get_prefix("keys/", sort_order="descend", sort_target="key")
    assert [(each["key"], value) for value, each in found] == [
        (b"keys/b", b"\0\xff"),
        (b"keys/a", b"2"),
    ], found
    assert client.delete("keys/a") and not client.delete("keys/a")
    assert client.delete_prefix("keys/")
    assert client.get("keys/b") == []


def check_watches(client):
    """Checks that watchers see every change exactly once and in order while the leader is killed.

    One watcher starts at each member. Returns the number of changes.
    """
    client.put("start", "")
    revision = int(client.get("start", metadata=True)[0][1]["mod_revision"])
    written = [0] * WRITERS
    killed = threading.Event()

    def kill():
        kill_leader()
        killed.set()

    def write(writer):
        client = Client(writer % len(ENDPOINTS))
        after = 0
        while after < ROUNDS:
            # `create` is conditional, so a retry changes nothing if an earlier attempt was executed
            # but its response was lost.
            client.retry(client.create, f"watch/{writer}/{written[writer]}", "")
            written[writer] += 1
            if writer == 0 and written[0] == ROUNDS:
                threading.Thread(target=kill).start()
            after += killed.is_set()

    def watch(member):
        seen = [0] * WRITERS
        last = revision
        for event in Client(member).events_of("watch/", revision + 1):
            now = int(event["kv"]["mod_revision"])
            assert now > last, f"revision {now} after {last}"
            last = now
            _, writer, *number = event["kv"]["key"].decode().split("/")
            if writer == "end":
                break
            assert number == [str(seen[int(writer)])], (
                f"{event} came when {seen[int(writer)]} was due"
            )
            seen[int(writer)] += 1
        assert seen == written, f"seen: {seen}, written: {written}"

    def write_all():
        run_all([(write, writer) for writer in range(WRITERS)])
        client.retry(client.create, "watch/end", "")

    run_all([(write_all,), *((watch, member) for member in range(len(ENDPOINTS)))])
    return sum(written)


def check_leases(client):
    """Checks that a renewed lease survives a leader kill, and an unrenewed one expires.

    The unrenewed lease must last for its TTL. The renewed lease is the older one, so without its
    renewals it would expire first.
    """
    kept = client.lease(TTL)
    began = time.monotonic()
    client.put("lease/kept", "", kept)
    client.put("lease/left", "", client.lease(TTL))
    revision = int(client.get("lease/left", metadata=True)[0][1]["mod_revision"])
    ended, at_rest = threading.Event(), threading.Event()

    def renew():
        renewer = Client()
        lease = etcd3gw.Lease(kept.id, renewer)
        try:
            while not ended.wait(TTL / 3):
                assert renewer.retry(lease.refresh) > 0, "a lease that was kept alive has ended"
        finally:
            at_rest.set()

    def watch():
        events = client.events_of("lease/", revision + 1)
        kill_leader()
        event = next(events)
        assert (event["type"], event["kv"]["key"]) == ("DELETE", b"lease/left"), event
        assert time.monotonic() - began >= TTL, f"a lease ended after {time.monotonic() - began} s"
        assert client.retry(kept.ttl) > 0 and client.retry(kept.keys) == [b"lease/kept"]
        ended.set()
        # Wait until the renewals have stopped: a renewal of the revoked lease would fail.
        at_rest.wait()
        client.retry(kept.revoke)
        event = next(events)
        assert (event["type"], event["kv"]["key"]) == ("DELETE", b"lease/kept"), event
        events.close()

    run_all([(renew,), (watch,)])


def acquire(client, lock):
    """Acquires a lock.

    etcd3gw's locks return False instead of waiting when they are held, so this function watches the
    lock's key and retries.
    """
    while True:
        try:
            if lock.acquire():
                return
        except CONNECTION_LOST:
            # The failed attempt may have acquired the lock nevertheless.
            client.retry(lock.release)
            continue
        for _, held in client.retry(client.get, lock.key, metadata=True):
            try:
                client.retry(
                    client.watch_once, lock.key, 1, start_revision=int(held["mod_revision"]) + 1
                )
            except WatchTimedOut:
                pass


def check_lock():
    """Checks mutual exclusion between two contenders, and returns the number of acquisitions.

    One contender holds the lock while the cluster's leader is killed.
    """
    holders = turns = 0

    def contend(contender):
        nonlocal holders, turns
        client = Client(contender)
        for each in range(2 * ROUNDS):
            lock = client.lock("lock", ttl=60)
            acquire(client, lock)
            holders += 1
            assert holders == 1, "two hold the lock"
            assert client.retry(lock.is_acquired)
            turns += 1
            if contender == 0 and each == ROUNDS:
                kill_leader()
            assert holders == 1, "two hold the lock"
            holders -= 1
            client.retry(lock.release)

    run_all([(contend, 0), (contend, 1)])
    assert turns == 4 * ROUNDS, turns
    return turns


def check_expiry(client):
    """Checks that a watch and a lease survive each event that invalidates an auth token.

    The events are its expiry, a restart of all members, and a change of the user's roles. In this
    mode, each call of kill_leader triggers the next one.
    """

    def renew():
        renewer = Client()
        while True:
            # etcd3gw hides the errors of a stream, so the token is renewed first.
            renewer.retry(renewer.sign_in)
            with contextlib.suppress(KeyError):
                renewer.retry(etcd3gw.Lease(lease.id, renewer).refresh)
            time.sleep(1)

    lease = client.lease(TTL)
    client.put("expiry/leased", "", lease)
    revision = int(client.get("expiry/leased", metadata=True)[0][1]["mod_revision"])
    threading.Thread(target=renew, daemon=True).start()
    events = client.events_of("expiry/", revision + 1)
    for key in (b"expiry/0", b"expiry/1", b"expiry/2"):
        kill_leader()
        client.retry(client.create, key, "")
        assert next(events)["kv"]["key"] == key
    time.sleep(TTL + 1)
    assert client.retry(client.get, "expiry/leased"), "a lease that was kept alive has ended"
    print("a watch and a lease through expiry, restarts and a new role: passed", flush=True)
    os._exit(0)


def main():
    client = Client()
    if "SUITE_EXPIRY" in os.environ:
        check_expiry(client)
    check_keys(client)
    changes = check_watches(client)
    check_leases(client)
    turns = check_lock()
    print(
        f"keys, {changes} changes seen by {len(ENDPOINTS)} watchers, leases, "
        f"a lock held {turns} times: passed"
    )


try:
    main()
except BaseException:
    traceback.print_exc()
    # Other threads may wait for the one that failed.
    os._exit(1)
