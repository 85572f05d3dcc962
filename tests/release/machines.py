"""Minimal Debian systems, booted as containers, because only systemd applies a unit's sandbox."""

import os
from pathlib import Path

from tests.harness import programs
from tests.harness.namespaces import private_network
from tests.harness.processes import output, run
from tests.harness.waiting import eventually

DEBIAN = "bookworm"
BRIDGE = "machines"


def debian_system():
    """Returns a root directory with only apt and systemd."""
    programs.debian("mmdebstrap", "procps", "systemd-container")

    def install(directory):
        run("mmdebstrap", "--quiet", "--variant=apt", "--include=systemd-sysv", DEBIAN, directory)
        (directory / "etc/hosts").write_text("127.0.0.1 localhost\n")

    return programs.installed(f"debian-{DEBIAN}", install)


def boot(sandbox, dist, count):
    """Moves the case into a private network, and boots machines at 10.0.0.1, 10.0.0.2, …."""
    system = debian_system()
    sandbox.enter_context(private_network())
    run("ip", "link", "add", BRIDGE, "up", "type", "bridge")
    return [Machine(sandbox, system, dist, number) for number in range(1, count + 1)]


def _in_new_cgroup(sandbox, name):
    """Returns the words that run a command in a cgroup of its own, as each systemd needs one."""
    top = Path("/sys/fs/cgroup")
    hierarchies = [top, top / "unified", top / "systemd"]
    groups = [path / name for path in hierarchies if (path / "cgroup.procs").exists()]

    def remove(group):
        for directory, _, _ in os.walk(group, topdown=False):
            os.rmdir(directory)
        return True

    for group in groups:
        group.mkdir()
        sandbox.callback(eventually, f"{group} is removed", lambda group=group: remove(group))
    enter = "".join(f"echo $$ >{group}/cgroup.procs; " for group in groups)
    return ["sh", "-ec", enter + 'exec "$@"', "sh"]


class Machine:
    """A running system. Its directory /root, which is `home` here, has the files of `dist`."""

    def __init__(self, sandbox, system, dist, number):
        name = f"m{number}-{os.getpid()}"
        self.root = sandbox.path / name
        self.home = self.root / "root"
        run("cp", "--archive", system, self.root)
        files = [dist / "SHA256SUMS", *dist.glob("*amd64.tar.gz"), *dist.glob("*amd64.deb")]
        self.process = sandbox.start(
            name,
            *_in_new_cgroup(sandbox, f"tenure-{name}"),
            *"systemd-nspawn --quiet --boot --console=passive --register=no --keep-unit".split(),
            f"--directory={self.root}",
            f"--network-bridge={BRIDGE}",
            *(f"--bind-ro={file}:/root/{file.name}" for file in files),
            "--kill-signal=SIGKILL",
        )
        # systemd-nspawn cleans up only if it is not killed itself.
        sandbox.callback(lambda: self.process.is_running() and self.process.stop())
        self.init = eventually(f"{name} runs systemd", self._find_init)
        eventually(f"{name} has booted", lambda: self.shell("systemctl is-active default.target"))
        ip = ["nsenter", f"--target={self.init}", "--net", "ip"]
        run(*ip, "address", "add", f"10.0.0.{number}/24", "dev", "host0")
        run(*ip, "link", "set", "host0", "up")
        sandbox.start(f"{name}-journal", *self._command("journalctl --follow --unit 'tenure*'"))

    def shell(self, script, timeout=120):
        """Runs a script as root, and returns its output. Each of its commands must succeed."""
        return output(*self._command(script), timeout=timeout)

    def _command(self, script):
        path = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        enter = ["nsenter", f"--target={self.init}", "--all"]
        environment = ["/usr/bin/env", "--ignore-environment", "--chdir=/root", f"PATH={path}"]
        return [*enter, *environment, "bash", "-euo", "pipefail", "-c", script]

    def _find_init(self):
        self.process.check_running()
        return output("pgrep", f"--parent={self.process.pid}", "--exact", "systemd")
