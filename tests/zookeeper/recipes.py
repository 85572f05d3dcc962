"""Runs kazoo's recipes in four threads, and kills the leader meanwhile.

Usage: tests/python -m tests.zookeeper.recipes SERVERS LEADER_PID

The recipes retry without limit, and a thread cannot be killed, so they get their own process.
"""

import faulthandler
import functools
import logging
import os
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.retry import KazooRetry
from kazoo.security import make_digest_acl

from tests.harness.waiting import eventually

WORKERS = 4
ROUNDS = 15

critical_section = threading.Lock()
# kazoo's DoubleBarrier has a race of its own, in which a worker can hang. This excludes it.
all_entered = threading.Barrier(WORKERS)
elected = []


def connect(servers, **options):
    retry = KazooRetry(max_tries=-1, max_delay=0.2)
    client = KazooClient(
        servers, timeout=20, connection_retry=retry, command_retry=retry.copy(), **options
    )
    client.start(30)
    return client


def increment_total(client, leader_pid):
    assert critical_section.acquire(blocking=False), "two clients have the lock"
    client.retry(client.sync, "/k/total")
    total = int(client.retry(client.get, "/k/total")[0])
    if total == WORKERS * ROUNDS // 2:
        os.kill(leader_pid, signal.SIGKILL)
    client.retry(client.set, "/k/total", b"%d" % (total + 1))
    critical_section.release()


def work(servers, leader_pid, number):
    client = connect(servers)
    client.Party("/k/party", str(number)).join()
    barrier = client.DoubleBarrier("/k/barrier", WORKERS)
    barrier.enter()
    all_entered.wait()
    barrier.leave()
    for _ in range(ROUNDS):
        with client.Lock("/k/lock", str(number)):
            increment_total(client, leader_pid)
    client.Election("/k/election", str(number)).run(elected.append, number)
    with client.Semaphore("/k/semaphore", max_leases=2):
        assert len(client.Semaphore("/k/semaphore", max_leases=2).lease_holders()) <= 2
    counter = client.Counter("/k/counter")
    counter += 1
    client.LockingQueue("/k/queue").put(b"%d" % number)
    return client


def check_results(observer):
    observer.sync("/")
    assert sorted(elected) == list(range(WORKERS)), elected
    assert observer.Counter("/k/counter").value == WORKERS
    assert len(observer.Party("/k/party")) == WORKERS, "a session has expired"
    queue = observer.LockingQueue("/k/queue")
    items = set()
    while len(queue):
        items.add(queue.get())
        assert queue.consume()
    assert len(items) == WORKERS, items


def check_acl(servers, observer):
    owner = connect(servers, auth_data=[("digest", "ann:secret")])
    owner.create("/k/private", b"x", acl=[make_digest_acl("ann", "secret", all=True)])
    observer.sync("/")
    try:
        observer.get("/k/private")
    except NoAuthError:
        return
    raise AssertionError("anybody can read a private znode")


def main(servers, leader_pid):
    logging.disable(logging.WARNING)
    # Shows where the threads wait, before the test gives up on this process.
    faulthandler.dump_traceback_later(150)
    observer = connect(servers)
    assert observer.server_version()[:2] == (3, 10)
    observer.create("/k/total", b"0", makepath=True)
    observer.ensure_path("/k/party")
    totals = []
    party_sizes = []
    observer.DataWatch("/k/total", lambda data, stat: totals.append(int(data)))
    observer.ChildrenWatch("/k/party", lambda children: party_sizes.append(len(children)))

    worker = functools.partial(work, servers, leader_pid)
    clients = list(ThreadPoolExecutor(WORKERS).map(worker, range(WORKERS)))
    eventually("the watch sees the last total", lambda: totals[-1] == WORKERS * ROUNDS, seconds=60)
    assert totals == sorted(totals), totals
    check_results(observer)
    for client in clients:
        client.stop()
    eventually("the party ends with its sessions", lambda: party_sizes[-1] == 0, seconds=60)
    check_acl(servers, observer)


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
