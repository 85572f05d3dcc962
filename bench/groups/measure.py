"""Prints the medians of the rounds: see `run`.

    measure.py ROUNDS GROUPS NAME=PROGRAM...
"""

import os
import resource
import select
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from statistics import mean, median

FIRST_PORT = 27200
SETTLE_SECONDS = 15
MEASURE_SECONDS = 10
TIMEOUT_SECONDS = 120


class Process:
    def __init__(self, program, number, groups, root):
        directory = Path(root, str(number))
        directory.mkdir(exist_ok=True)
        self.log = directory / "log"
        with self.log.open("a") as log:
            self.child = subprocess.Popen(
                [program, str(number), str(FIRST_PORT), groups],
                cwd=directory, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log,
            )
        self.proc = Path("/proc", str(self.child.pid))

    def ask(self, command):
        self.child.stdin.write(f"{command}\n".encode())
        ready, _, _ = select.select([self.child.stdout], [], [], TIMEOUT_SECONDS)
        response = self.child.stdout.readline() if ready else None
        if not response:
            sys.exit(f"no response to {command}:\n{self.log.read_text()[-4000:]}")
        return int(response)

    def kill(self):
        self.child.kill()
        self.child.wait()

    def cpu_seconds(self):
        fields = (self.proc / "stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def resident_mib(self):
        return int((self.proc / "statm").read_text().split()[1]) * resource.getpagesize() / 2**20

    def count(self, directory):
        return len(os.listdir(self.proc / directory))


def failed_dials():
    """Returns the number of failed TCP connection attempts in this network namespace."""
    lines = Path("/proc/net/snmp").read_text().splitlines()
    names, values = (line.split() for line in lines if line.startswith("Tcp:"))
    return int(values[names.index("AttemptFails")])


def idle_cpu_percent(processes):
    before = mean(process.cpu_seconds() for process in processes)
    time.sleep(MEASURE_SECONDS)
    return (mean(process.cpu_seconds() for process in processes) - before) * 100 / MEASURE_SECONDS


def seconds_until_served(processes):
    began = time.monotonic()
    for process in processes:
        process.ask("write")
    return time.monotonic() - began


def measure(processes, start):
    """Yields the name and the value of each figure."""
    yield "first start until all groups serve, s", seconds_until_served(processes)
    time.sleep(SETTLE_SECONDS)
    yield "idle CPU time, % of a core", idle_cpu_percent(processes)
    yield "file descriptors", max(process.count("fd") for process in processes)
    yield "threads", max(process.count("task") for process in processes)
    yield "resident memory, MiB", max(process.resident_mib() for process in processes)

    victim = max(range(3), key=lambda number: processes[number].ask("leaders"))
    processes.pop(victim).kill()
    yield "kill until all groups serve, s", seconds_until_served(processes)
    before = failed_dials()
    yield "idle CPU time with a dead peer, % of a core", idle_cpu_percent(processes)
    yield "dials of the dead peer, /s", (failed_dials() - before) / MEASURE_SECONDS / len(processes)

    restarted = start(victim)
    processes.append(restarted)
    yield "restart until all groups serve there, s", seconds_until_served([restarted])
    time.sleep(SETTLE_SECONDS)
    yield f"groups that it leads {SETTLE_SECONDS} s later", restarted.ask("leaders")


def run_round(program, groups):
    with tempfile.TemporaryDirectory() as root:
        def start(number):
            return Process(program, number, groups, root)

        processes = [start(number) for number in range(3)]
        try:
            return dict(measure(processes, start))
        finally:
            for process in processes:
                process.kill()


def main(rounds, groups, *subjects):
    # The hard limit too, to which Go would raise the soft limit.
    resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))
    programs = dict(subject.split("=", 1) for subject in subjects)
    table = {}
    for _ in range(int(rounds)):
        for name, program in programs.items():
            for figure, value in run_round(program, groups).items():
                table.setdefault(figure, {}).setdefault(name, []).append(value)
    print(f"| {groups} groups, in each process |", " | ".join(programs), "|")
    print("|---|" + "--:|" * len(programs))
    for figure, row in table.items():
        cells = (f"{round(median(values), 1):g}" for values in row.values())
        print(f"| {figure} |", " | ".join(cells), "|")


if __name__ == "__main__":
    main(*sys.argv[1:])
