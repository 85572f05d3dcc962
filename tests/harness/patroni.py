"""Patroni and its PostgreSQL as a client of a cluster."""

import contextlib
import json
import os
import shutil
import signal
from pathlib import Path

import requests

from tests.harness import programs
from tests.harness.waiting import eventually


def install_patroni():
    """Installs Patroni and PostgreSQL, and returns the directory of Patroni's environment."""
    programs.debian("postgresql", "python3-venv")
    # Another user must be able to run the interpreter, so it cannot be one in a home directory.
    return programs.python_environment("tests/harness/patroni.txt", "/usr/bin/python3").parent


class Patroni:
    """A running Patroni. All instances in a sandbox form one PostgreSQL cluster.

    `store` is the part of the configuration that names the servers, for example
    `{"etcd3": {"hosts": …}}`. `ttl` and `retry_timeout` are in seconds.
    """

    def __init__(self, sandbox, name, store, ttl=20, retry_timeout=5):
        home = sandbox.path / "patroni"
        if not home.exists():
            shutil.copytree(install_patroni(), home, symlinks=True)
            home.chmod(0o777)
        self.address = sandbox.address()
        self.data_dir = home / name
        config = store | {
            "scope": "test",
            "name": name,
            "restapi": {"listen": self.address},
            "bootstrap": {"dcs": {"ttl": ttl, "loop_wait": 2, "retry_timeout": retry_timeout}},
            "postgresql": {
                "listen": sandbox.address(),
                "data_dir": self.data_dir,
                "pgpass": home / f"{name}.pgpass",
                "bin_dir": max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parent,
                "authentication": {
                    "superuser": {"username": "postgres"},
                    "replication": {"username": "copier", "password": "test"},
                },
                "parameters": {"unix_socket_directories": home},
            },
        }
        path = sandbox.write(f"patroni/{name}.yml", json.dumps(config, default=str))
        # PostgreSQL refuses to run as root.
        user = (
            {"user": "nobody", "group": "nogroup", "extra_groups": []} if os.geteuid() == 0 else {}
        )
        command = [home / "bin/python", home / "bin/patroni", path]
        self.process = sandbox.start(name, *command, cwd=home, env={"HOME": home}, **user)
        sandbox.callback(self.kill)

    def has_role(self, role):
        """Whether this instance is a healthy "primary" or "replica"."""
        self.process.check_running()
        return requests.get(f"http://{self.address}/{role}", timeout=10).ok

    def rounds_as_leader(self):
        """Returns how often this instance has renewed the leader's lock."""
        return self.process.log().count("the leader with the lock")

    def kill(self):
        """Kills Patroni, and then PostgreSQL, which runs in a session of its own."""
        self.process.kill()
        with contextlib.suppress(FileNotFoundError, IndexError, ProcessLookupError):
            pid = int((self.data_dir / "postmaster.pid").read_text().split()[0])
            os.kill(pid, signal.SIGQUIT)
            eventually("PostgreSQL exits", lambda: not os.path.exists(f"/proc/{pid}/exe"))
