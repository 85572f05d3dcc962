"""The operations that run during the faults of the map.

Each begins with the fault. Where it concerns one follower, that is not the follower with the fault.
"""

import base64
import contextlib
import os
import shutil
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import requests

from tests.harness.processes import ProcessExited
from tests.harness.waiting import eventually
from tests.networks.network import Machine
from tests.networks.routed import RoutedNetwork

# The bandwidth of the links while they carry a snapshot or a bulk load.
KBIT_PER_S = 4000
VALUE_BYTES = 250_000
# The number of values in a snapshot or a bulk load, which then takes 12 s.
VALUES = 24
SNAPSHOT_FLAGS = ("--snapshot-count=50", "--snapshot-catchup-entries=10")
COMPACTED_TXNS = 200
KEYS_PER_TXN = 128
# An operation is repeated until it succeeds, which may be only after the fault.
PATIENCE_SECONDS = 120


@dataclass(frozen=True)
class Site:
    """The cluster that is operated on."""

    network: RoutedNetwork
    leader: Machine
    # The other members. The last one is the subject of the operation.
    followers: list[Machine]
    # A machine that is no member.
    spare: Machine
    start: Callable[[Machine], None]

    @property
    def subject(self) -> Machine:
        return self.followers[-1]


def _nothing(_: Site) -> None:
    pass


@dataclass(frozen=True)
class Operation:
    """An operation, with the steps that precede the fault."""

    run: Callable[[Site], None]
    prepare: Callable[[Site], None] = _nothing
    kbit_per_s: int | None = None


def server_flags(name: str | None, system: str, directory: Path) -> list[str]:
    """Returns the flags that the operation `name` needs, beside the defaults."""
    if name == "snapshot":
        return list(SNAPSHOT_FLAGS)
    if name == "backup" and system == "tenure":
        (directory / "backup").mkdir()
        (directory / "backup.key").write_text(os.urandom(32).hex())
        return [
            f"--backup-url=file://{directory}/backup",
            f"--backup-key-file={directory}/backup.key",
        ]
    return []


def _post(member: Machine, path: str, body: object) -> requests.Response:
    response = requests.post(f"{member.url}/v3/{path}", json=body, timeout=30)
    response.raise_for_status()
    return response


def _put(member: Machine, prefix: str, keys: int, size: int) -> None:
    def put(key: int) -> dict[str, str]:
        pair = {"key": f"{prefix}/{key}".encode(), "value": os.urandom(size)}
        return {name: base64.b64encode(it).decode() for name, it in pair.items()}

    body = {"success": [{"request_put": put(key)} for key in range(keys)]}
    _repeat("a transaction", lambda: _post(member, "kv/txn", body))


def _repeat(what: str, step: Callable[[], object]) -> None:
    eventually(what, lambda: step() is not None, seconds=PATIENCE_SECONDS, interval=1)


def _restart(site: Site) -> None:
    site.subject.stop()
    site.start(site.subject)


def _restart_all(site: Site) -> None:
    """Restarts the members as in an upgrade: the next one only when all are healthy."""
    members = [*reversed(site.followers), site.leader]
    for member in members:
        member.stop()
        site.start(member)
        for other in members:
            other.wait_healthy(seconds=PATIENCE_SECONDS)


def _load(site: Site) -> None:
    with ThreadPoolExecutor(4) as writers:
        list(writers.map(lambda it: _put(site.leader, f"data/{it}", 1, VALUE_BYTES), range(VALUES)))


def _leave_behind(site: Site) -> None:
    site.subject.stop()
    _load(site)
    for _ in range(100):
        _put(site.leader, "data", 1, 1)


def _return(site: Site) -> None:
    site.start(site.subject)


def _join(site: Site, member: Machine) -> None:
    def is_listed() -> bool:
        return member.peer_url in site.leader.ctl("member", "list")

    # The change may have been made although its response was lost.
    command = ["member", "add", member.name, f"--peer-urls={member.peer_url}"]
    _repeat("the member is added", lambda: is_listed() or site.leader.ctl(*command))
    member.flags = ["--initial-cluster-state=existing"]
    site.start(member)


def _add(site: Site) -> None:
    site.network.members.append(site.spare)
    _join(site, site.spare)


def _replace(site: Site) -> None:
    member = site.subject

    def remove() -> object:
        listed = site.leader.ctl("member", "list").splitlines()
        ids = [line.split(",")[0] for line in listed if member.peer_url in line]
        return [site.leader.ctl("member", "remove", it) for it in ids]

    _repeat("the member is removed", remove)
    # A removed member may have exited already.
    with contextlib.suppress(ProcessExited):
        member.kill()
    shutil.rmtree(member.data_dir)
    _join(site, member)


def _write_history(site: Site) -> None:
    for _ in range(COMPACTED_TXNS):
        _put(site.leader, "data", KEYS_PER_TXN, 1)


def _compact(site: Site) -> None:
    def compact() -> object:
        revision = _post(site.leader, "maintenance/status", {}).json()["header"]["revision"]
        return _post(site.leader, "kv/compaction", {"revision": revision})

    _repeat("the compaction", compact)


def _save_snapshot(site: Site) -> None:
    path = site.network.sandbox.path / "snapshot.db"
    _repeat("the snapshot", lambda: site.leader.ctl("snapshot", "save", path))


OPERATIONS = {
    "restart": Operation(_restart),
    "upgrade": Operation(_restart_all),
    "snapshot": Operation(_return, _leave_behind, KBIT_PER_S),
    "add": Operation(_add),
    "replace": Operation(_replace),
    "bulk": Operation(_load, kbit_per_s=KBIT_PER_S),
    "compaction": Operation(_compact, _write_history),
    "backup": Operation(_save_snapshot, _load),
}
