"""Clusters of Tenure or etcd on loopback."""

import shutil
import signal

import requests

from tests.harness import programs
from tests.harness.certificates import Certificates
from tests.harness.processes import output
from tests.harness.waiting import eventually


def server_command(system):
    """Returns the command that starts a member of `system`, which is "tenure" or "etcd"."""
    assert system in ("tenure", "etcd"), system
    return [programs.etcd()] if system == "etcd" else [programs.tenure(), "serve"]


class Member:
    """One member of a `Cluster`. Changes to its attributes take effect at its next start."""

    def __init__(self, cluster, name):
        self.cluster = cluster
        self.name = name
        self.data_dir = cluster.sandbox.path / name
        self.address = cluster.sandbox.address()
        self.url = f"{cluster.scheme}://{self.address}"
        self.peer_port = cluster.sandbox.port()
        # The advertised peer URL. A scenario may put a proxy there.
        self.peer_url = f"{cluster.scheme}://127.0.0.1:{self.peer_port}"
        self.zookeeper_address = cluster.sandbox.address() if cluster.zookeeper else None
        self.command = list(cluster.command)
        # Flags of this member alone, which follow those of the cluster.
        self.flags = []
        self.process = None

    def identity(self):
        """Returns the flags that identify the member, for `serve` and for a restore."""
        peers = ",".join(f"{member.name}={member.peer_url}" for member in self.cluster.members)
        return [
            f"--name={self.name}",
            f"--data-dir={self.data_dir}",
            f"--initial-cluster={peers}",
            f"--initial-advertise-peer-urls={self.peer_url}",
        ]

    def start(self, *flags, **options):
        """Starts the member with further flags and options of `run`. Does not wait for it."""
        listeners = [
            f"--listen-client-urls={self.url}",
            f"--advertise-client-urls={self.url}",
            f"--listen-peer-urls={self.cluster.scheme}://127.0.0.1:{self.peer_port}",
        ]
        if self.zookeeper_address:
            listeners.append(f"--listen-zookeeper-urls=tcp://{self.zookeeper_address}")
        arguments = [*self.identity(), *listeners, *self.cluster.flags, *self.flags, *flags]
        self.process = self.cluster.sandbox.start(self.name, *self.command, *arguments, **options)
        return self.process

    def stop(self):
        """Stops the member with SIGTERM, and checks that it exits cleanly."""
        status = self.process.stop()
        # etcd ends by raising the signal again.
        expected = (0,) if "serve" in self.command else (0, -signal.SIGTERM)
        assert status in expected, f"{self.name} exited with status {status}"

    def kill(self):
        """Kills the member, which must be running."""
        self.process.check_running()
        self.process.kill()

    def is_running(self):
        return self.process is not None and self.process.is_running()

    def log(self):
        """Returns the member's log since its last start."""
        return self.process.log()

    def ctl(self, *arguments, **options):
        """Runs a client command of `tenure` against this member, and returns its output."""
        return self.cluster.ctl(*arguments, endpoints=self.url, **options)

    def get(self, path):
        """Sends an HTTP GET request to the client port, and returns the response."""
        tls = self.cluster.certificates
        options = {"verify": str(tls.ca), "cert": (str(tls.cert), str(tls.key))} if tls else {}
        return requests.get(self.url + path, timeout=30, **options)

    def metrics(self):
        """Returns the value of each metric, by its name with labels as /metrics prints it."""
        response = self.get("/metrics")
        response.raise_for_status()
        lines = [line for line in response.text.splitlines() if line and line[0] != "#"]
        return {name: float(value) for name, value in (line.rsplit(" ", 1) for line in lines)}

    def wait_healthy(self, seconds=600, peers=()):
        """Waits until the member serves. Fails at once if it exits, or one of `peers` does."""

        def is_healthy():
            for member in [self, *peers]:
                member.process.check_running()
            self.ctl("endpoint", "health")
            return True

        eventually(f"{self.name} is healthy", is_healthy, seconds=seconds, interval=0.1)


class Cluster:
    """The members `n1`, `n2`, … of Tenure or etcd, which do not run until `start`.

    `command` replaces the usual command of `system`. With `tls`, clients and peers need mutual TLS.
    With `zookeeper`, Tenure also serves ZooKeeper's protocol. Two clusters in one sandbox need
    different values of `prefix` for their members' names.
    """

    def __init__(
        self,
        sandbox,
        size=3,
        *flags,
        system="tenure",
        command=None,
        tls=False,
        zookeeper=False,
        prefix="n",
    ):
        self.sandbox = sandbox
        self.command = command or server_command(system)
        self.zookeeper = zookeeper
        self.scheme = "https" if tls else "http"
        self.certificates = Certificates(sandbox.path) if tls else None
        self.flags = [*(self.certificates.server_flags() if tls else []), *flags]
        self.client_flags = self.certificates.client_flags() if tls else []
        self.members = []
        self._prefix = prefix
        self._last_number = 0
        for _ in range(size):
            self._new_member()

    @property
    def endpoints(self):
        """The members' client URLs, separated by commas."""
        return ",".join(member.url for member in self.members)

    @property
    def addresses(self):
        """The members' client addresses as `host:port`, separated by commas."""
        return ",".join(member.address for member in self.members)

    @property
    def connect_string(self):
        """The addresses for ZooKeeper's clients, separated by commas."""
        return ",".join(member.zookeeper_address for member in self.members)

    @property
    def pids(self):
        """The ids of the running processes, separated by commas."""
        return ",".join(str(member.process.pid) for member in self.running())

    def running(self):
        return [member for member in self.members if member.is_running()]

    def start(self, *flags, **options):
        """Starts the members that are not running, and waits until all are healthy."""
        for member in self.members:
            if not member.is_running():
                member.start(*flags, **options)
        self.wait_healthy()
        return self

    def wait_healthy(self):
        for member in self.members:
            member.wait_healthy(peers=self.members)

    def kill(self):
        """Kills all running members at once. They keep their data."""
        running = self.running()
        for member in running:
            member.process.send_signal(signal.SIGKILL)
        for member in running:
            member.process.kill()

    def wipe(self):
        """Kills all running members, and deletes the data directories."""
        self.kill()
        for member in self.members:
            shutil.rmtree(member.data_dir, ignore_errors=True)

    def leader(self):
        """Waits until exactly one of the running members reports that it leads, and returns it."""

        def find():
            leaders = [it for it in self.running() if it.metrics().get("etcd_server_is_leader")]
            return leaders[0] if len(leaders) == 1 else None

        return eventually("there is a leader", find, interval=0.1)

    def followers(self):
        leader = self.leader()
        return [member for member in self.running() if member is not leader]

    def add(self, kind=None, flags=()):
        """Adds and starts a voter, a "learner" or a "read-replica", and waits until it serves."""
        endpoints = ",".join(member.url for member in self.running())
        member = self._new_member()
        member.flags = ["--initial-cluster-state=existing", *flags]
        command = ["member", "add", member.name, f"--peer-urls={member.peer_url}"]
        command += [f"--{kind}"] if kind else []
        # A new cluster refuses changes until its members have been connected for a while.
        eventually(f"{member.name} is added", lambda: self.ctl(*command, endpoints=endpoints))
        member.start()
        if kind:
            # A learner of etcd never reports that it is healthy.
            member.process.wait_for_log("ready to serve client requests")
        else:
            member.wait_healthy()
        return member

    def ctl_command(self, *arguments, endpoints=None, program=None):
        """Returns a command line of `tenure`, or of another `program` such as etcdctl."""
        connection = [f"--endpoints={endpoints or self.endpoints}", *self.client_flags]
        return [program or programs.tenure(), *arguments, *connection]

    def ctl(self, *arguments, endpoints=None, program=None, **options):
        """Runs a client command with options of `run`, and returns its output."""
        return output(
            *self.ctl_command(*arguments, endpoints=endpoints, program=program), **options
        )

    def logs(self):
        """Returns the logs of all members since their last start."""
        return "".join(member.log() for member in self.members if member.process)

    def _new_member(self):
        self._last_number += 1
        self.members.append(Member(self, f"{self._prefix}{self._last_number}"))
        return self.members[-1]
