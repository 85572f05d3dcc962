"""Ensembles of ZooKeeper on loopback, with the interface of a `Cluster` where it applies."""

import socket

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.waiting import eventually


def four_letter_word(address, word):
    """Sends a command such as `srvr` to `host:port`, and returns the response."""
    host, port = address.rsplit(":", 1)
    with socket.create_connection((host, int(port)), timeout=5) as connection:
        connection.sendall(word.encode())
        return connection.makefile(errors="backslashreplace").read()


class Server:
    """One server of an `Ensemble`."""

    def __init__(self, ensemble, name, server_id):
        self.ensemble = ensemble
        self.name = name
        self.id = server_id
        self.data_dir = ensemble.sandbox.path / name
        self.zookeeper_address = ensemble.sandbox.address()
        # The value of this server's line `server.ID=` in zoo.cfg.
        self.peer_address = f"{ensemble.sandbox.address()}:{ensemble.sandbox.port()}"
        # Entries of zoo.cfg for this server alone.
        self.config = {}
        self.process = None

    def start(self):
        """Starts the server. Does not wait for it."""
        ensemble = self.ensemble
        host, port = self.zookeeper_address.split(":")
        config = {"dataDir": self.data_dir, "clientPortAddress": host, "clientPort": port}
        if len(ensemble.members) > 1:
            config |= {f"server.{it.id}": it.peer_address for it in ensemble.members}
        config |= ensemble.config | self.config
        text = "".join(f"{name}={value}\n" for name, value in config.items())
        path = ensemble.sandbox.write(f"{self.name}/zoo.cfg", text)
        ensemble.sandbox.write(f"{self.name}/myid", str(self.id))
        main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
        self.process = ensemble.sandbox.start(self.name, *ensemble.command, main, path)
        return self.process

    def kill(self):
        """Kills the server, which must be running."""
        self.process.check_running()
        self.process.kill()

    def is_running(self):
        return self.process is not None and self.process.is_running()

    def mode(self):
        """Returns the server's role, such as "leader", or an empty string if it does not serve."""
        self.process.check_running()
        response = four_letter_word(self.zookeeper_address, "srvr")
        return response.partition("Mode: ")[2].partition("\n")[0]


class Ensemble:
    """The ZooKeeper servers `zk1`, `zk2`, …, which do not run until `start`.

    `config` has further entries of zoo.cfg. Needs Java and Maven.
    """

    def __init__(self, sandbox, size=3, *jvm_options, config=None, prefix="zk"):
        self.sandbox = sandbox
        self.command = ["java", "-Xmx1000m", "-cp", programs.class_path("zookeeper")]
        self.command += ["-Dzookeeper.extendedTypesEnabled=true", *jvm_options]
        self.config = {
            "tickTime": 2000,
            "initLimit": 10,
            "syncLimit": 5,
            "maxClientCnxns": 0,
            "admin.enableServer": "false",
            "4lw.commands.whitelist": "*",
        } | (config or {})
        self.members = [Server(self, f"{prefix}{number}", number) for number in range(1, size + 1)]

    @property
    def connect_string(self):
        """The addresses for clients, separated by commas."""
        return ",".join(server.zookeeper_address for server in self.members)

    @property
    def pids(self):
        """The ids of the running processes, separated by commas."""
        return ",".join(str(server.process.pid) for server in self.running())

    def running(self):
        return [server for server in self.members if server.is_running()]

    def start(self):
        """Starts the servers that are not running, and waits until all serve clients."""
        for server in self.members:
            if not server.is_running():
                server.start()
        for server in self.members:
            eventually(f"{server.name} serves", server.mode)
        return self

    def kill(self):
        for server in self.running():
            server.kill()

    def leader(self):
        """Waits until a running server leads, and returns it."""
        return eventually(
            "there is a leader",
            lambda: next((it for it in self.running() if it.mode() == "leader"), None),
        )


def zookeeper_servers(sandbox, system, size=3, *options):
    """Returns an `Ensemble` with JVM options for "zookeeper", or a `Cluster` with flags."""
    if system == "zookeeper":
        return Ensemble(sandbox, size, *options)
    return Cluster(sandbox, size, *options, system=system, zookeeper=True)
