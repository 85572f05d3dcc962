"""Reads the whole content of a cluster, in the same way from the old release and the new one."""

import contextlib
import hashlib
import json
from types import SimpleNamespace
from typing import Any

import requests

from tests.harness.sandbox import Sandbox
from tests.harness.zookeeper import four_letter_word
from tests.upgrade.recording import migration
from tests.upgrade.recording.members import SUPERUSER, DeclaredCluster, Json, Member, encoded
from tests.zookeeper import wire

ALL_KEYS = {"key": encoded("\0"), "range_end": encoded("\0")}
# Values above this length, in base64, are reported by their hash.
MAX_VALUE_LENGTH = 64


def open_and_report(sandbox: Sandbox) -> tuple[DeclaredCluster, Json]:
    """Starts the recorded cluster in a sandbox, and returns it with each member's report."""
    clients = json.loads((sandbox.path / "clients.json").read_text())
    cluster = DeclaredCluster(sandbox)
    reports: Json = {}
    # Each member first runs alone, because with a quorum it overwrites the supervisor's state.
    for member in cluster.members:
        cluster.start_member(member)
        reports[member.name] = {"supervisor": cluster.supervisor_state(member)}
        member.kill()
    for member in cluster.members:
        cluster.start_member(member)
    cluster.wait_ready()
    for member in cluster.members:
        reports[member.name] |= content(member, clients)
    # This changes the sessions, so it comes last.
    for member in cluster.members:
        reports[member.name]["handshakes"] = handshakes(member, clients)
    return cluster, reports


def content(member: Member, clients: Json) -> Json:
    """Returns the replicated state of a member, without changing it."""
    return {
        # These come first, so that a write which is executed again shows in the rest.
        "retries": [write_once(member, clients, write) for write in clients["writes"]],
        **_keys(member),
        "leases": _leases(member),
        **_users(member, clients),
        "quotas": json.loads(member.ctl("quota", "list", "--write-out=json")),
        "alarms": member.call("maintenance/alarm", action="GET").get("alarms", []),
        "members": sorted(member.call("cluster/member/list")["members"], key=lambda it: it["name"]),
        **_znodes(member),
    }


def write_once(member: Member, clients: Json, write: Json) -> Json:
    """Sends a write with its key or its serial number, and returns the response or the error."""
    headers = member.login(write["user"], clients["passwords"][write["user"]])
    if "key" in write:
        headers["Idempotency-Key"] = write["key"]
    else:
        headers["Grpc-Metadata-tenure-session"] = f"{write['session']:x}"
        headers["Grpc-Metadata-tenure-serial"] = str(write["serial"])
    response = member.post(write["path"], write["body"], headers)
    # The other fields of a header describe the member that responds.
    revision = response.pop("header", {}).get("revision")
    return response | {"revision": revision}


def handshakes(member: Member, clients: Json) -> dict[str, str]:
    """Returns whether each ZooKeeper session is resumed with any password, its own, or none."""

    def is_resumed(session_id: int, password: bytes) -> bool:
        session = member.connect(session_id, password)
        session.disconnect()
        return bool(session.timeout_ms)

    def handshake(session_id: int, password: bytes) -> str:
        # The member may also refuse a wrong password by closing the connection.
        with contextlib.suppress(ConnectionError):
            guess = SimpleNamespace(id=session_id, password=b"another password")
            if wire.Session(member.zookeeper_address, resumes=guess).timeout_ms:
                return "any password"
        # The recorder of 0.2.0 has noted zeros for an imported session that it has not resumed.
        own = password if any(password) else migration.password(session_id)
        return "own password" if is_resumed(session_id, own) else "refused"

    sessions = clients["sessions"].items()
    return {id: handshake(int(id, 16), bytes.fromhex(password)) for id, password in sessions}


def _keys(member: Member) -> Json:
    newest = int(member.call("kv/range", **ALL_KEYS)["header"]["revision"])
    found: Json = {"revision": newest}
    oldest = 1
    for revision in range(1, newest + 1):
        response = member.post("kv/range", ALL_KEYS | {"revision": revision}, member.login())
        if "error" in response:
            assert "has been compacted" in response["error"], response
            oldest = revision + 1
        else:
            found[f"keys at {revision}"] = [_shortened(it) for it in response.get("kvs", [])]
    found["events"] = _events(member, oldest, newest)
    found["hash of the keys"] = member.call("maintenance/hashkv", revision=newest)["hash"]
    return found


def _events(member: Member, oldest: int, newest: int) -> list[Json]:
    """Returns the history as a watch delivers it, which shows the order within a revision."""
    body = {"create_request": ALL_KEYS | {"start_revision": oldest}}
    url = f"{member.url}/v3/watch"
    events: list[Json] = []
    with requests.post(url, json=body, headers=member.login(), stream=True, timeout=60) as stream:
        for line in stream.iter_lines(chunk_size=None):
            for event in json.loads(line)["result"].get("events", []):
                events.append(event | {"kv": _shortened(event["kv"])})
            if events and int(events[-1]["kv"]["mod_revision"]) == newest:
                return events
    raise AssertionError(f"the watch has ended before revision {newest}")


def _shortened(pair: Json) -> Json:
    value = pair.get("value", "")
    if len(value) <= MAX_VALUE_LENGTH:
        return pair
    return pair | {"value": f"sha256 {hashlib.sha256(value.encode()).hexdigest()}"}


def _leases(member: Member) -> Json:
    found = {}
    for lease in member.call("lease/leases")["leases"]:
        response = member.call("lease/timetolive", ID=lease["ID"], keys=True)
        granted = int(response["grantedTTL"])
        found[lease["ID"]] = {
            "granted": granted,
            # The seconds depend on how long the cluster has run.
            "hours used": max(granted - int(response["TTL"]), 0) // 3600,
            "keys": sorted(response.get("keys", [])),
        }
    return found


def _users(member: Member, clients: Json) -> Json:
    def can_log_in(name: str, password: str) -> bool:
        return "token" in member.post("auth/authenticate", {"name": name, "password": password}, {})

    def user(name: str) -> Json:
        passwords = clients["passwords"].values()
        return {
            "roles": member.call("auth/user/get", name=name).get("roles", []),
            "passwords": [it for it in passwords if can_log_in(name, it)],
        }

    status = member.call("auth/status")
    roles = member.call("auth/role/list")["roles"]
    return {
        "authentication": [status["enabled"], status["authRevision"]],
        "users": {name: user(name) for name in member.call("auth/user/list")["users"]},
        "roles": {name: member.call("auth/role/get", role=name).get("perm", []) for name in roles},
    }


def _znodes(member: Member) -> Json:
    session = member.connect()
    log_in(session, SUPERUSER)
    session.call(wire.SYNC, "/")
    dump = four_letter_word(member.zookeeper_address, "dump").partition("ephemeral nodes dump")[0]
    timeouts = dict(line.split("\t") for line in dump.splitlines() if line.startswith("0x"))
    del timeouts[f"{session.id:#x}"]
    found = {"sessions": timeouts, "znodes": _subtree(session, "/")}
    session.call(wire.CLOSE)
    session.disconnect()
    return found


def log_in(session: wire.Session, credentials: str) -> None:
    """Adds an identity of the scheme `digest` to a connection."""
    # The protocol reserves this request number for logins.
    session.opcodes[-4] = wire.AUTH
    session.socket.sendall(wire.encode(wire.encode(-4, wire.AUTH, 0, "digest", credentials)))
    assert session.receive().error == 0


def _subtree(session: wire.Session, path: str) -> Json:
    def text(data: bytes | None) -> Any:
        return None if data is None else data.decode("latin-1")

    data, stat = session.call(wire.GET_DATA, path, False)
    acl, _ = session.call(wire.GET_ACL, path)
    entries = [[permissions, text(scheme), text(id)] for permissions, scheme, id in acl]
    found = {path: {"data": text(data), "stat": stat, "acl": entries}}
    [children] = session.call(wire.GET_CHILDREN, path, False)
    for child in children:
        found |= _subtree(session, f"{path.rstrip('/')}/{child.decode()}")
    return found
