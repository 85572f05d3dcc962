"""The namespaces and cgroups that keep a node's processes and mounts away from the machine."""

import contextlib
import shlex
import subprocess
import sys
from pathlib import Path

from tests.harness.processes import output

CGROUPS = Path("/sys/fs/cgroup")
NAMESPACES = ["--mount", "--uts", "--ipc", "--cgroup"]


class Container:
    """Has its own process ids, mounts, host name and cgroups, but the caller's network."""

    def __init__(self, sandbox):
        self._sandbox = sandbox
        self._cgroups = []
        remover = [sys.executable, "-m", "tests.kubernetes.remove_cgroups"]
        self._remover = sandbox.start("cgroups", *remover, stdin=subprocess.PIPE, bufsize=0)
        sandbox.callback(self._remover.finish)
        sandbox.callback(self._remover.popen.stdin.close)
        if (CGROUPS / "cgroup.controllers").exists():
            self._start_with_cgroup_v2()
        else:
            self._start_with_cgroup_v1()

    def command(self, *command):
        """Returns the command line that runs `command` in the container."""
        pids = f"--pid=/proc/{self._init.pid}/ns/pid_for_children"
        nsenter = ["nsenter", f"--target={self._init.pid}", *NAMESPACES, pids]
        return self._in_cgroups(*nsenter, *command)

    def run(self, *command):
        """Runs a command in the container, and returns its output."""
        return output(*self.command(*command), timeout=600)

    def path(self, path):
        """Returns the path under which the caller finds a file of the container."""
        return Path(f"/proc/{self._init.pid}/root{path}")

    def stop(self):
        """Ends process 1, upon which the kernel kills all other processes of the container."""
        self._init.popen.stdin.close()
        self._init.wait(300)

    def _start_with_cgroup_v2(self):
        # Only the machine's real root cgroup lacks this file.
        if (CGROUPS / "cgroup.type").exists():
            _delegate_controllers(CGROUPS)
        cgroup = self._create_cgroup(CGROUPS)
        self._start_init()
        self._cgroups = [_delegate_controllers(cgroup)]
        self.run("umount", "--lazy", CGROUPS)
        self.run("mount", "-t", "cgroup2", "cgroup2", CGROUPS)

    def _start_with_cgroup_v1(self):
        mount_options = {}
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            if not controllers:
                continue
            hierarchy = CGROUPS / controllers.removeprefix("name=")
            mount_options[hierarchy] = controllers.replace("name=", "none,name=")
            if (parent := hierarchy / path.lstrip("/")).is_dir():
                _configure_v1(self._create_cgroup(parent))
        self._start_init()
        self.run("umount", "--recursive", CGROUPS)
        self.run("mount", "-t", "tmpfs", "tmpfs", CGROUPS)
        for hierarchy, options in mount_options.items():
            self.run("mount", "--mkdir", "-t", "cgroup", "-o", options, "cgroup", hierarchy)

    def _create_cgroup(self, parent):
        cgroup = parent / self._sandbox.path.name
        cgroup.mkdir()
        self._remover.popen.stdin.write(f"{cgroup}\n".encode())
        self._cgroups.append(cgroup)
        return cgroup

    def _start_init(self):
        unshare = ["unshare", *NAMESPACES, "--pid", "--kill-child", "--mount-proc"]
        # The shell reaps orphans until its input ends, as it also does if the caller is killed.
        command = self._in_cgroups(*unshare, "bash", "-c", "echo started; cat; exit")
        self._init = self._sandbox.start("init", *command, stdin=subprocess.PIPE)
        self._init.wait_for_log("started")

    def _in_cgroups(self, *command):
        joins = [f"echo $$ >{shlex.quote(str(it))}/cgroup.procs" for it in self._cgroups]
        return ["sh", "-ec", "; ".join([*joins, 'exec "$@"']), "sh", *command]


def _configure_v1(cgroup):
    for name in ("cpuset.cpus", "cpuset.mems"):
        if (cgroup / name).exists():
            (cgroup / name).write_text((cgroup.parent / name).read_text())
    if (cgroup / "cpu.shares").exists():
        # By default, all processes of the node together would weigh as much as one outside it.
        (cgroup / "cpu.shares").write_text("3072")


def _delegate_controllers(cgroup):
    """Enables the controllers of a v2 cgroup for its children.

    Its processes must move to a child first, which this function returns.
    """
    child = cgroup / "init"
    child.mkdir(exist_ok=True)
    for pid in (cgroup / "cgroup.procs").read_text().split():
        with contextlib.suppress(OSError):
            (child / "cgroup.procs").write_text(pid)
    controllers = (cgroup / "cgroup.controllers").read_text().split()
    (cgroup / "cgroup.subtree_control").write_text(" ".join(f"+{it}" for it in controllers))
    return child
