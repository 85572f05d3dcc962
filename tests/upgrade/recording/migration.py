"""Imports znodes and sessions from the files of a ZooKeeper server.

The files are written here, so that a recording needs no Java.
"""

import zlib

from tests.harness import programs
from tests.harness.processes import run
from tests.harness.sandbox import Sandbox
from tests.harness.waiting import eventually
from tests.upgrade.recording.members import SESSION_TIMEOUT_MS
from tests.zookeeper.wire import ALL, Long, encode

SESSIONS = [0x0100_0000_0000_0001, 0x0100_0000_0000_0002, 0x0100_0000_0000_0003]
LAST_ZXID = 0x2_0000_0009
# The keys by which a snapshot's znodes refer to their ACLs.
OPEN_ACL = -1
PRIVATE_ACL = 1
JAVA_MULTIPLIER = 0x5DEECE66D


def migrate(sandbox: Sandbox, import_address: str, client_address: str) -> None:
    """Hands `SESSIONS` over to a cluster. Each of them owns an ephemeral znode."""
    directory = sandbox.path / "zookeeper"
    config = f"dataDir={directory}\nclientPortAddress=127.0.0.1\nclientPort={sandbox.port()}\n"
    path = sandbox.write("zookeeper/zoo.cfg", config)
    (directory / f"snapshot.{LAST_ZXID:x}").write_bytes(_snapshot())
    (directory / f"log.{LAST_ZXID:x}").write_bytes(b"ZKLG" + encode(2, Long(0)) + bytes(64))
    command = ["zk", f"--server={import_address}", "migrate", directory, f"--config={path}"]
    command += ["--assume-current", "--skip-verification", f"--new-addresses={client_address}"]
    eventually("the migration succeeds", lambda: run(programs.tenure(), *command), seconds=60)


def password(session: int) -> bytes:
    """Returns ZooKeeper's password for a session, which `java.util.Random` generates."""
    seed = session ^ 0xB3415C00 ^ JAVA_MULTIPLIER
    words = []
    for _ in range(4):
        seed = (seed * JAVA_MULTIPLIER + 11) % (1 << 48)
        words.append((seed >> 16).to_bytes(4, "little"))
    return b"".join(words)


def _snapshot() -> bytes:
    sessions = [(Long(id), SESSION_TIMEOUT_MS + number) for number, id in enumerate(SESSIONS)]
    acls = [(Long(PRIVATE_ACL), [(ALL, "sasl", "ann"), (1, "ip", "10.0.0.0/8")])]
    znodes = [_znode(path, OPEN_ACL, 0) for path in ("", "/zookeeper", "/zookeeper/quota")]
    znodes += [_znode("/imported", PRIVATE_ACL, 0)]
    znodes += [_znode(f"/imported/{id:x}", OPEN_ACL, id) for id in SESSIONS]
    data: bytes = b"ZKSN" + encode(2, Long(0), sessions, acls) + b"".join(znodes) + encode("/")
    return data + bytes(encode(Long(zlib.adler32(data)), "/"))


def _znode(path: str, acl: int, owner: int) -> bytes:
    """Encodes a znode whose counters all differ."""
    czxid, mzxid, pzxid = (Long(LAST_ZXID - age) for age in (3, 2, 1))
    ctime, mtime = Long(1_700_000_000_000), Long(1_700_000_001_000)
    versions = (4, 5, 6)
    stat = (czxid, mzxid, ctime, mtime, versions, Long(owner), pzxid)
    return bytes(encode(path, f"data of {path}", Long(acl), stat))
