"""A counter, a lock and an election.

etcd3gw's own lock has no fencing token, so these functions call the server's Lock and Election
services. The JSON gateway has bytes in base64 and integers in strings, and omits default values.
"""

import contextlib
import threading
from base64 import b64decode, b64encode
from collections.abc import Iterator
from typing import NamedTuple

from etcd3gw.client import Etcd3Client
from etcd3gw.exceptions import Etcd3Exception
from once import TRANSIENT_ERRORS, once, post, retry


class Fence(NamedTuple):
    """The key of a lock's holder or of a leader, in base64, with its fencing token."""

    key: str
    token: int


class LostError(Exception):
    def __init__(self) -> None:
        super().__init__("the lock or the leadership was lost")


def increment(client: Etcd3Client, key: str) -> int:
    """Adds one to a counter, which is the version of a key, and returns the new count."""
    response = once(client, "/kv/put", {"key": encode(key), "prev_kv": True})
    return int(response.get("prev_kv", {}).get("version", 0)) + 1


@contextlib.contextmanager
def session(client: Etcd3Client, ttl_seconds: int) -> Iterator[int]:
    """Yields the id of a lease, which is kept alive until the block ends."""
    lease = retry(lambda: client.lease(ttl_seconds))
    ended = threading.Event()

    def keep_alive() -> None:
        while not ended.wait(ttl_seconds / 3):
            # A refresh that fails, or whose response is an error, is followed by the next one.
            with contextlib.suppress(Etcd3Exception, KeyError, *TRANSIENT_ERRORS):
                lease.refresh()

    threading.Thread(target=keep_alive, daemon=True).start()
    try:
        yield lease.id
    finally:
        ended.set()
        # If the revocation fails, the lease expires.
        with contextlib.suppress(Etcd3Exception, *TRANSIENT_ERRORS):
            lease.revoke()


def lock(client: Etcd3Client, name: str, lease: int) -> Fence:
    """Waits for a lock, which is held until the lease ends."""
    request = {"name": encode(name), "lease": lease}
    key = retry(lambda: post(client, "/lock/lock", request)).json()["key"]
    # The token is the key's create revision. The lock's response may have a later revision.
    found = retry(lambda: client.get(b64decode(key), metadata=True))
    if not found:
        raise LostError
    _, metadata = found[0]
    return Fence(key, int(metadata["create_revision"]))


def campaign(client: Etcd3Client, name: str, lease: int, me: str) -> Fence:
    """Waits until this candidate is the leader, which it remains until the lease ends."""
    request = {"name": encode(name), "lease": lease, "value": encode(me)}
    leader = retry(lambda: post(client, "/election/campaign", request)).json()["leader"]
    return Fence(leader["key"], int(leader["rev"]))


def guarded_put(client: Etcd3Client, held: Fence, key: str, value: str) -> None:
    """Writes a key, unless the lock or the leadership was lost."""
    is_held = {"key": held.key, "target": "CREATE", "create_revision": held.token}
    put = {"request_put": {"key": encode(key), "value": encode(value)}}
    if not once(client, "/kv/txn", {"compare": [is_held], "success": [put]}).get("succeeded"):
        raise LostError


def encode(text: str) -> str:
    return b64encode(text.encode()).decode()
