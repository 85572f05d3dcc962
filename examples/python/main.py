"""A counter, a lock and an election with etcd3gw. See docs/start/applications.md."""

import os
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from etcd3gw.client import Etcd3Client
from once import ATTEMPT_SECONDS
from recipes import Fence, campaign, guarded_put, increment, lock, session

USAGE = "usage: main.py HOST:PORT (count TIMES | lock NAME | elect NAME)"
# A session of `requests` keeps up to 10 connections.
WRITERS = 10
LEASE_TTL_SECONDS = 10


def main() -> None:
    match sys.argv[1:]:
        case [address, "count", times]:
            count(connect(address), int(times))
        case [address, "lock", name]:
            client = connect(address)
            hold(client, lambda lease: lock(client, name, lease))
        case [address, "elect", name]:
            client = connect(address)
            hold(client, lambda lease: campaign(client, name, lease, f"process {os.getpid()}"))
        case _:
            sys.exit(USAGE)


def connect(address: str) -> Etcd3Client:
    """etcd3gw takes one address. To outlast a member, give it that of a load balancer."""
    host, _, port = address.rpartition(":")
    return Etcd3Client(host, int(port), timeout=ATTEMPT_SECONDS, api_path="/v3/")


def count(client: Etcd3Client, times: int) -> None:
    """Increments the key "counter" from several threads, and prints each new count."""
    output = threading.Lock()

    def increment_and_print(key: str) -> None:
        number = increment(client, key)
        with output:
            print(number, flush=True)

    with ThreadPoolExecutor(WRITERS) as threads:
        list(threads.map(increment_and_print, ["counter"] * times))


def hold(client: Etcd3Client, acquire: Callable[[int], Fence]) -> None:
    """Acquires a lock or a leadership, and then writes each line of input to the key "account"."""
    with session(client, LEASE_TTL_SECONDS) as lease:
        held = acquire(lease)
        print("token", held.token, flush=True)
        for line in sys.stdin:
            value = line.rstrip("\n")
            guarded_put(client, held, "account", value)
            print("wrote", value, flush=True)


if __name__ == "__main__":
    main()
