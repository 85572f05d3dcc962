"""Runs kazoo's recipes in four threads, and kills the leader meanwhile.

Usage: recipes.py SERVERS LEADER_PID
"""

import logging
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.retry import KazooRetry
from kazoo.security import make_digest_acl

WORKERS, ROUNDS = 4, 15
servers, leader = sys.argv[1], int(sys.argv[2])
logging.disable(logging.WARNING)


def connect(**options):
    retry = lambda: KazooRetry(max_tries=-1, max_delay=0.2)
    client = KazooClient(servers, timeout=20, connection_retry=retry(), command_retry=retry(), **options)
    client.start(30)
    return client


def wait_for(what, holds):
    end = time.time() + 60
    while not holds():
        assert time.time() < end, what
        time.sleep(0.02)


observer = connect()
assert observer.server_version()[:2] == (3, 10)
observer.create("/k/total", b"0", makepath=True)
totals, parties, inside, terms = [], [], threading.Lock(), []
observer.DataWatch("/k/total", lambda data, stat: totals.append(int(data)))
observer.ensure_path("/k/party")
observer.ChildrenWatch("/k/party", lambda children: parties.append(len(children)))


def work(number):
    client = connect()
    client.Party("/k/party", str(number)).join()
    barrier = client.DoubleBarrier("/k/barrier", WORKERS)
    barrier.enter()
    barrier.leave()
    for round in range(ROUNDS):
        with client.Lock("/k/lock", str(number)):
            assert inside.acquire(blocking=False), "two clients have the lock"
            client.retry(client.sync, "/k/total")
            total = int(client.retry(client.get, "/k/total")[0])
            if total == WORKERS * ROUNDS // 2:
                os.kill(leader, 9)
            client.retry(client.set, "/k/total", b"%d" % (total + 1))
            inside.release()
    client.Election("/k/election", str(number)).run(terms.append, number)
    with client.Semaphore("/k/semaphore", max_leases=2):
        assert len(client.Semaphore("/k/semaphore", max_leases=2).lease_holders()) <= 2
    counter = client.Counter("/k/counter")
    counter += 1
    client.LockingQueue("/k/queue").put(b"%d" % number)
    return client


clients = list(ThreadPoolExecutor(WORKERS).map(work, range(WORKERS)))
wait_for("the watch sees the last total", lambda: totals[-1] == WORKERS * ROUNDS)
observer.sync("/")
assert totals == sorted(totals) and sorted(terms) == list(range(WORKERS)) and observer.Counter("/k/counter").value == WORKERS
assert len(observer.Party("/k/party")) == WORKERS, "the sessions have survived"
queue, items = observer.LockingQueue("/k/queue"), set()
while len(queue):
    items.add(queue.get())
    assert queue.consume()
assert len(items) == WORKERS
for client in clients:
    client.stop()
wait_for("the party ends with its sessions", lambda: parties[-1] == 0)

owner = connect(auth_data=[("digest", "ann:secret")])
owner.create("/k/private", b"x", acl=[make_digest_acl("ann", "secret", all=True)])
try:
    observer.sync("/")
    sys.exit(f"FAILED: anybody can read {observer.get('/k/private')}")
except NoAuthError:
    print("ok: kazoo's lock, election, barrier, semaphore, counter, queue, party, watches and ACLs")
