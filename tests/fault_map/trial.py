"""One run of one cell with one system, in namespaces of its own. Needs root and Go."""

import contextlib
import itertools
import json
import shutil
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import requests

from tests.fault_map import operations
from tests.fault_map.grid import (
    CPU_SLICE_MS,
    RECOVERY_SECONDS,
    TIMINGS,
    WARM_UP_SECONDS,
    WEAKNESSES,
)
from tests.harness import programs
from tests.harness.sandbox import Sandbox
from tests.harness.waiting import eventually
from tests.networks.network import PACKAGES
from tests.networks.routed import RoutedNetwork

HEALTHY_LINK = {"delay_ms": 1, "kbit_per_s": 100_000, "mtu": 1500, "loss_percent": 0}
# The setting that each kind of fault changes, and the function that picks the worse of two values.
LINK_SETTINGS = {
    "delay": ("delay_ms", max),
    "bandwidth": ("kbit_per_s", min),
    "loss": ("loss_percent", max),
    "mtu": ("mtu", min),
}


def prepare(systems):
    """Builds and installs all programs, so that forked processes find them in their caches."""
    programs.debian("iproute2")
    programs.debian(*PACKAGES)
    programs.tenure()
    if "etcd" in systems:
        programs.etcd()
    for package in ("networks/router", "networks/clients", "fault_map/clients"):
        programs.go("tests", f"./{package}")
    programs.go("tests", "./fault_map/slowdisk")


def run_trial(cell, system, start_slot, log_directory=None):
    """Returns the record of one run. `start_slot` is held while the cluster starts."""
    with Sandbox() as sandbox:
        try:
            trial = Trial(sandbox, cell, system)
            with start_slot:
                trial.start()
            return trial.run()
        finally:
            if log_directory:
                log_directory.mkdir(parents=True, exist_ok=True)
                for path in sandbox.path.glob("*.log"):
                    shutil.copy(path, log_directory)


class Trial:
    """A cluster with its clients, and the fault of a cell."""

    def __init__(self, sandbox, cell, system):
        self._sandbox = sandbox
        self._cell = cell
        self._system = system
        self._weakness = WEAKNESSES[cell.weakness]
        self._slow_disk = programs.go("tests", "./fault_map/slowdisk")
        self._clients_program = programs.go("tests", "./fault_map/clients")

    def start(self):
        """Starts the members and the clients, and returns when the load begins."""
        cell = self._cell
        size = cell.size + bool(cell.operation)
        self._network = RoutedNetwork(self._sandbox, self._system, size=size)
        self._spare = self._network.members.pop() if cell.operation else None
        self._members = list(self._network.members)
        path = self._sandbox.path
        self._network.flags += operations.server_flags(cell.operation, self._system, path)
        self._links = {pair: HEALTHY_LINK for pair in itertools.permutations(self._members, 2)}
        self._set_links()
        for member in self._members:
            if self._cell.kind == "disk":
                member.command.insert(0, self._slow_disk)
            self._start_member(member)
        # Placement would respect an operator's choice, so the elected leader is kept.
        self._first_leader = self._wait_for_leader()
        self._start_clients()
        if kbit_per_s := self._weakness.uplink_kbit_per_s:
            for source, target in self._links:
                if source is not self._first_leader:
                    self._links[source, target] = HEALTHY_LINK | {"kbit_per_s": kbit_per_s}
            self._set_links()

    def run(self):
        """Imposes the fault, and returns the clients' figures with some context."""
        idle_before, began = _idle_seconds(), time.monotonic()
        time.sleep(WARM_UP_SECONDS)
        leader = self._wait_for_leader()
        operation = self._begin_operation(leader)
        fault_began = time.time()
        self._impose_fault(leader)
        time.sleep(RECOVERY_SECONDS)
        idle_cores = (_idle_seconds() - idle_before) / (time.monotonic() - began)
        # The clients now check which watches and waits are alive, which a backlog would only delay.
        self._links = dict.fromkeys(self._links, HEALTHY_LINK)
        self._set_links()
        if operation:
            operation.result()
        self._clients.popen.stdin.close()
        figures = self._clients.popen.stdout.readline()
        self._clients.finish(60)
        for member in self._members:
            member.process.check_running()
        # Only the figures are judged. The rest helps to explain them.
        return {
            "figures": json.loads(figures),
            "fault_began": round(fault_began, 3),
            "leader_before": leader.name,
            "leader_after": getattr(self._agreed_leader(), "name", None),
            "idle_cores": round(idle_cores, 2),
        }

    def _start_member(self, member):
        self._sandbox.enter_context(member.start(stdin=subprocess.PIPE, bufsize=0).popen.stdin)

    def _begin_operation(self, leader):
        """Prepares the cell's operation, if it has one, and returns the future of its run."""
        if not (operation := operations.OPERATIONS.get(self._cell.operation)):
            return None
        followers = [member for member in self._members if member is not leader]
        site = operations.Site(self._network, leader, followers, self._spare, self._start_member)
        operation.prepare(site)
        if kbit_per_s := operation.kbit_per_s:
            self._links = dict.fromkeys(self._links, HEALTHY_LINK | {"kbit_per_s": kbit_per_s})
            self._set_links()
        return self._sandbox.enter_context(ThreadPoolExecutor(1)).submit(operation.run, site)

    def _start_clients(self):
        flags = ["-bulk-writer", self._first_leader.address] if self._weakness.bulk_writer else []
        self._clients = self._sandbox.start(
            "clients",
            self._clients_program,
            *flags,
            *(member.address for member in self._members),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            # Further threads would spend CPU time on looking for work.
            env={"GOMAXPROCS": 1},
        )
        self._sandbox.enter_context(self._clients.popen.stdin)
        if not self._sandbox.enter_context(self._clients.popen.stdout).readline():
            self._clients.finish(60)

    def _agreed_leader(self):
        """Returns the leader if all members name the same. Unlike `ctl`, starts no process."""
        by_id, leader_ids = {}, set()
        for member in self._members:
            member.process.check_running()
            with contextlib.suppress(OSError, KeyError):
                url = f"{member.url}/v3/maintenance/status"
                status = requests.post(url, json={}, timeout=5).json()
                leader_ids.add(status["leader"])
                by_id[status["header"]["member_id"]] = member
                continue
            return None
        return by_id.get(leader_ids.pop()) if len(leader_ids) == 1 else None

    def _wait_for_leader(self):
        return eventually("there is a leader", self._agreed_leader, seconds=60, interval=0.3)

    def _impose_fault(self, leader):
        followers = [member for member in self._members if member is not leader]
        targets = {
            "leader": [leader],
            "follower": followers[:1],
            "followers": followers,
            "all": self._members,
            "link": [leader, *followers[:1]],
        }[self._cell.target]
        impose = {
            "none": lambda _, seconds: time.sleep(seconds),
            "disk": self._slow_disks,
            "cpu": self._slow_cpus,
        }.get(self._cell.kind, self._bad_links)
        for phase, seconds in enumerate(TIMINGS[self._cell.timing]):
            if phase % 2 == 0:
                impose(targets, seconds * self._weakness.stretch)
            else:
                time.sleep(seconds)
        if self._weakness.client_cut_seconds:
            self._cut_clients(targets, self._weakness.client_cut_seconds)

    def _slow_disks(self, targets, seconds):
        for member in targets:
            member.process.popen.stdin.write(b"%d\n" % self._cell.amount)
        time.sleep(seconds)
        for member in targets:
            member.process.popen.stdin.write(b"0\n")

    def _slow_cpus(self, targets, seconds):
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            for member in targets:
                member.process.send_signal(signal.SIGSTOP)
            time.sleep(min(left, self._cell.amount / 1000))
            for member in targets:
                member.process.send_signal(signal.SIGCONT)
            time.sleep(CPU_SLICE_MS / 1000)

    def _bad_links(self, targets, seconds):
        self._set_links([pair for pair in self._links if self._affects(targets, *pair)])
        if self._weakness.large_put:
            self._clients.popen.stdin.write(b"\n")
        time.sleep(seconds)
        self._set_links()

    def _affects(self, targets, source, destination):
        cell = self._cell
        if cell.target == "link":
            return source in targets and destination in targets
        if (cell.kind, cell.severity) == ("mtu", "mild"):
            return destination in targets
        return source in targets or (cell.target != "followers" and destination in targets)

    def _set_links(self, faulty=()):
        for pair, settings in self._links.items():
            if pair in faulty:
                name, worse = LINK_SETTINGS[self._cell.kind]
                settings = settings | {name: worse(settings[name], self._cell.amount)}
            self._network.one_way(*pair, **settings)

    def _cut_clients(self, targets, seconds):
        for member in targets:
            member.filter("input", "tcp dport 2379 drop")
        time.sleep(seconds)
        for member in targets:
            member.clear_firewall()


def _idle_seconds():
    """Returns the idle time of all cores since the machine was started."""
    return float(Path("/proc/uptime").read_text().split()[1])
