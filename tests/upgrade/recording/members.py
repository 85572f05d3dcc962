"""The members of a recorded cluster, and the requests that the recorder and the tests send."""

import base64
import hashlib
import json
import socket
from types import SimpleNamespace
from typing import Any

import requests

from tests.harness import programs
from tests.harness.processes import Process, output
from tests.harness.sandbox import Sandbox
from tests.harness.waiting import eventually
from tests.zookeeper import wire

Json = dict[str, Any]

# Each member of a declared cluster needs a host of its own.
HOSTS = {"n1": "127.0.0.11", "n2": "127.0.0.12", "n3": "127.0.0.13"}
ROOT_PASSWORD = "root's password"
# Timeouts count the time for which the cluster runs, not the date. No test runs for this long.
SESSION_TIMEOUT_MS = 1_000_000_000
SUPERUSER = "super:password"
SUPER_DIGEST = "super:" + base64.b64encode(hashlib.sha1(SUPERUSER.encode()).digest()).decode()
FLAGS = [
    "--bcrypt-cost=4",
    "--zookeeper-4lw-whitelist=*",
    f"--zookeeper-max-session-timeout={2 * SESSION_TIMEOUT_MS}",
    f"--zookeeper-super-digest={SUPER_DIGEST}",
]


def encoded(data: str | bytes) -> str:
    """Returns a key or a value as the JSON gateway expects it."""
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


class Member:
    """A member whose data directory is `name` in the sandbox, on new ports."""

    def __init__(self, sandbox: Sandbox, name: str) -> None:
        self.sandbox = sandbox
        self.name = name
        self.url = f"http://{sandbox.address()}"
        self.zookeeper_address: str = sandbox.address()
        self.process: Process | None = None
        self._tokens: dict[tuple[str, str], str] = {}

    def start(self, *flags: str) -> None:
        """Starts the member, without waiting for it. Its paths are relative to the sandbox."""
        own = [
            f"--name={self.name}",
            f"--data-dir={self.name}",
            f"--listen-client-urls={self.url}",
            # The member list then does not depend on the ports of a run.
            f"--advertise-client-urls=http://{self.name}.example:2379",
            f"--listen-zookeeper-urls=tcp://{self.zookeeper_address}",
        ]
        command = [programs.tenure(), "serve", *own, *FLAGS, *flags]
        self.process = self.sandbox.start(self.name, *command, cwd=self.sandbox.path)
        self._tokens.clear()

    def wait_ready(self) -> None:
        def is_ready() -> bool:
            assert self.process
            self.process.check_running()
            return requests.get(f"{self.url}/readyz", timeout=30).ok

        eventually(f"{self.name} is ready", is_ready, interval=0.05)

    def kill(self) -> None:
        assert self.process
        self.process.check_running()
        self.process.kill()

    def post(self, path: str, body: Json, headers: dict[str, str]) -> Json:
        """Sends a request to the JSON gateway, and returns the response or the error."""
        response = requests.post(f"{self.url}/v3/{path}", json=body, headers=headers, timeout=60)
        return dict(response.json())

    def login(self, user: str = "root", password: str = ROOT_PASSWORD) -> dict[str, str]:
        """Returns the headers of a user's requests."""
        if (user, password) not in self._tokens:
            response = self.post("auth/authenticate", {"name": user, "password": password}, {})
            assert "token" in response, f"{user}: {response}"
            self._tokens[user, password] = response["token"]
        return {"Authorization": self._tokens[user, password]}

    def call(self, path: str, /, **body: Any) -> Json:
        """Sends a request as root, which must succeed."""
        response = self.post(path, body, self.login())
        assert "error" not in response, f"{self.name}: {path} {body}: {response}"
        return response

    def ctl(self, *arguments: str) -> str:
        """Runs a client command as root, and returns its output."""
        flags = [f"--endpoints={self.url}", f"--user=root:{ROOT_PASSWORD}", "--command-timeout=1m"]
        return str(output(programs.tenure(), *arguments, *flags, cwd=self.sandbox.path))

    def connect(self, session_id: int = 0, password: bytes = bytes(16)) -> wire.Session:
        """Opens or resumes a ZooKeeper session. Its timeout is 0 if the member has refused it."""
        resumes = SimpleNamespace(id=session_id, password=password)
        session: wire.Session = eventually(
            f"{self.name} responds to a handshake",
            lambda: wire.Session(self.zookeeper_address, SESSION_TIMEOUT_MS, resumes),
            retry_on=OSError,
        )
        return session


class DeclaredCluster:
    """The members that the sandbox's `declaration.json` lists.

    The files contain the declared peer URLs, whose port may not be free when a test opens them. So
    the member list also has a Unix socket for each member. Only a new cluster listens at the
    declared port, which it needs until the sockets are in that list.
    """

    def __init__(self, sandbox: Sandbox, *, is_new: bool = False) -> None:
        self.members = [Member(sandbox, name) for name in HOSTS]
        self._status_port = sandbox.port()
        self._peer_port = _declare(sandbox) if is_new else sandbox.port()
        declaration = json.loads((sandbox.path / "declaration.json").read_text())
        self.peer_urls = {it["name"]: it["peer_url"] for it in declaration["members"]}

    def start_member(self, member: Member, *flags: str) -> None:
        listeners = f"http://{HOSTS[member.name]}:{self._peer_port},{socket_url(member.name)}"
        member.start(
            "--declared-cluster=file:declaration.json",
            f"--declared-cluster-port={self._status_port}",
            f"--initial-advertise-peer-urls={self.peer_urls[member.name]}",
            f"--listen-peer-urls={listeners}",
            *flags,
        )

    def wait_ready(self) -> None:
        for member in self.members:
            member.wait_ready()

    def kill(self) -> None:
        for member in self.members:
            member.kill()

    def supervisor_state(self, member: Member) -> Json:
        """Waits until a member's supervisor has read its files, and returns their content."""

        def read() -> Json | None:
            assert member.process
            member.process.check_running()
            url = f"http://{HOSTS[member.name]}:{self._status_port}/status"
            status = requests.get(url, timeout=30).json()
            fields = {name: status[name] for name in ("declaration", "data", "recoveries")}
            return fields if all(fields.values()) else None

        return dict(eventually(f"{member.name} has a status", read, interval=0.05))


def socket_url(name: str) -> str:
    return f"unix://{name}.socket"


def _declare(sandbox: Sandbox) -> int:
    """Writes the declaration of a new cluster, and returns its peer port."""
    # No sandbox gets an ephemeral port, so the members of one test never dial those of another.
    with socket.create_server((HOSTS["n1"], 0)) as listener:
        port: int = listener.getsockname()[1]
    members: list[Json] = [
        {"name": name, "peer_url": f"http://{host}:{port}"} for name, host in HOSTS.items()
    ]
    members[0]["priority"] = 5
    sandbox.write("declaration.json", json.dumps({"members": members}, indent=2))
    return port
