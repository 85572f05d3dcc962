"""A hundred Raft groups in three processes, beside dragonboat.

Each process may open 1,024 files. Measures the idle processes, and then kills and restarts one.
Fails if a group does not serve.
"""

import os
import time
from functools import partial
from pathlib import Path
from statistics import mean

from bench.embedded import EmbeddedMember
from bench.rounds import MIB, add_rounds, positive, run_rounds
from tests.harness import programs

SYSTEMS = ["Tenure", "dragonboat"]
SETTLE_SECONDS = 15
IDLE_SECONDS = 10


def add_arguments(parser):
    add_rounds(parser)
    parser.add_argument("--groups", type=positive, default=100, help="number of groups")


def main(options):
    results = run_rounds(options.rounds, SYSTEMS, partial(measure, options.groups))
    print(results.table(SYSTEMS, heading=f"{options.groups} groups, in each process"))


def program(system):
    if system == "dragonboat":
        return programs.go("bench/dragonboat", "./groups")
    return programs.cargo("bench/groups", "groups")


def start_members(groups, sandbox, system):
    port = sandbox.port(3)
    for number in range(3):
        # Sets the hard limit too, to which Go would raise the soft limit.
        command = ["prlimit", "--nofile=1024:1024", program(system), number, port, groups]
        yield EmbeddedMember(sandbox, f"n{number}", *command, timeout_seconds=120).start()


def measure(groups, sandbox, system):
    members = list(start_members(groups, sandbox, system))
    yield "first start until all groups serve, s", seconds_until_served(members)
    time.sleep(SETTLE_SECONDS)
    yield "idle CPU time, % of a core", idle_cpu_percent(members)
    yield "file descriptors", max(proc_entries(member, "fd") for member in members)
    yield "threads", max(proc_entries(member, "task") for member in members)
    yield "resident memory, MiB", max(member.process.memory_bytes() for member in members) / MIB

    victim = max(members, key=lambda member: member.ask("leaders"))
    members.remove(victim)
    victim.process.kill()
    yield "kill until all groups serve, s", seconds_until_served(members)
    before = failed_dials()
    yield "idle CPU time with a dead peer, % of a core", idle_cpu_percent(members)
    yield "dials of the dead peer, /s", (failed_dials() - before) / IDLE_SECONDS / len(members)

    yield "restart until all groups serve there, s", seconds_until_served([victim.start()])
    time.sleep(SETTLE_SECONDS)
    yield f"groups that it leads {SETTLE_SECONDS} s later", victim.ask("leaders")[0]


def seconds_until_served(members):
    began = time.monotonic()
    for member in members:
        member.ask("write")
    return time.monotonic() - began


def idle_cpu_percent(members):
    before = mean(member.process.cpu_seconds() for member in members)
    time.sleep(IDLE_SECONDS)
    return (mean(member.process.cpu_seconds() for member in members) - before) * 100 / IDLE_SECONDS


def proc_entries(member, directory):
    return len(os.listdir(f"/proc/{member.process.pid}/{directory}"))


def failed_dials():
    """Returns the number of failed TCP connection attempts in this network namespace."""
    lines = Path("/proc/net/snmp").read_text().splitlines()
    names, values = (line.split() for line in lines if line.startswith("Tcp:"))
    return int(values[names.index("AttemptFails")])
