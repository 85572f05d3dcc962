"""Measures programs that replicate an SQLite database, and prints a table: see `run`.

A member is started as `PROGRAM start|join NUMBER FIRST_PORT`, in a directory with its `db.sqlite`.
It answers each line of its standard input with a line of numbers:

    sum          the sum of the counters, from a linearizable read
    leads        1 on the leader, otherwise 0
    add NUMBER   adds a member
    write COUNT  starts the writers, which make that many increments in all
    stop         makes the writers end early
    wait         waits for the writers: increments, failed attempts, seconds, longest latency
"""

import argparse
import contextlib
import math
import os
import shutil
import sqlite3
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from pathlib import Path
from select import select

MIB = 1 << 20
TIMEOUT_SECONDS = 300


def create_database(path, mib):
    """Creates the counters, and rows of one page each that give the database its size."""
    with contextlib.closing(sqlite3.connect(path)) as database:
        database.executescript("""
            CREATE TABLE counter (id INTEGER PRIMARY KEY, value INTEGER);
            CREATE TABLE filler (id INTEGER PRIMARY KEY, value BLOB)""")
        database.executemany("INSERT INTO counter VALUES (?, 0)", zip(range(1000)))
        fill = "INSERT INTO filler VALUES (?, randomblob(4000))"
        database.executemany(fill, zip(range(mib * 256)))
        database.commit()


class Member:
    def __init__(self, command, directory):
        self.command = command
        self.directory = directory
        self.start()

    def start(self):
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(
            self.command, cwd=self.directory, stdin=pipe, stdout=pipe, text=True)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def send(self, request):
        print(request, file=self.process.stdin, flush=True)

    def has_response(self, within_seconds):
        return bool(select([self.process.stdout], [], [], within_seconds)[0])

    def receive(self):
        response = self.has_response(TIMEOUT_SECONDS) and self.process.stdout.readline()
        assert response, f"{self.command} has not answered"
        return [float(word) for word in response.split()]

    def ask(self, request):
        self.send(request)
        return self.receive()

    def statistic(self, file, name):
        words = Path(f"/proc/{self.process.pid}/{file}").read_text().split()
        return int(words[words.index(f"{name}:") + 1])


class Cluster:
    def __init__(self, system, directory, port):
        self.name, self.program = system.split("=")
        self.directory = directory / self.name
        self.port = port
        self.members = []
        self.total = 0
        self.figures = defaultdict(list)

    def close(self):
        for member in self.members:
            member.kill()

    def record(self, name, value):
        print(f"{self.name}: {name}: {value:,.0f}", file=sys.stderr)
        self.figures[name].append(value)

    def spawn(self, action, database=None):
        number = str(len(self.members))
        directory = self.directory / number
        directory.mkdir(parents=True)
        if database:
            shutil.copy(database, directory / "db.sqlite")
            self.sync_files()
        self.members.append(Member([self.program, action, number, str(self.port)], directory))

    def bootstrap(self, database):
        """Tenure imports the database on one member. dragonboat needs a copy on each."""
        self.spawn("start", database)
        for _ in range(2):
            if self.name == "Tenure":
                self.grow().ask("sum")
            else:
                self.spawn("start", database)
        self.leader().ask("sum")

    def grow(self):
        self.leader().ask(f"add {len(self.members)}")
        self.spawn("join")
        return self.members[-1]

    def leader(self):
        for _ in range(TIMEOUT_SECONDS * 10):
            for member in self.members:
                if member.ask("leads") == [1]:
                    return member
            time.sleep(0.1)
        raise TimeoutError(f"{self.name} has no leader")

    def sync_files(self):
        subprocess.run(["sync", *self.directory.glob("*/db.sqlite")], check=True)

    def bytes_written(self):
        """Waits until background work has ended, and returns the bytes written by all members."""
        previous = -MIB
        while True:
            current = sum(member.statistic("io", "write_bytes") for member in self.members)
            if current - previous < MIB:
                return current
            previous = current
            time.sleep(1)

    def finish_writes(self, leader):
        """Checks that all members have all increments. Returns their rate and longest latency."""
        count, failures, seconds, longest = leader.ask("wait")
        sums = [member.ask("sum")[0] for member in self.members]
        # A failed attempt may have been applied too.
        assert all(0 <= it - self.total - count <= failures for it in sums), (sums, count)
        self.total = sums[0]
        return count / seconds, longest

    def measure_writes(self, updates):
        before = self.bytes_written()
        leader = self.leader()
        leader.ask(f"write {updates}")
        rate, longest = self.finish_writes(leader)
        self.record("updates /s", rate)
        self.record("written, MiB", (self.bytes_written() - before) / MIB)
        self.record("longest stall, ms", longest * 1000)

    def measure_restart(self):
        leader = self.leader()
        follower = next(member for member in self.members if member is not leader)
        follower.kill()
        start = time.monotonic()
        follower.start()
        assert follower.ask("sum") == [self.total]
        self.record("restart, ms", (time.monotonic() - start) * 1000)

    def measure_join(self, mib):
        """Adds a member under load. The load is limited, in case the member never catches up."""
        leader = self.leader()
        leader.ask(f"write {1 << 60}")
        start = time.monotonic()
        new = self.grow()
        new.send("sum")
        has_caught_up = new.has_response(within_seconds=12 + mib / 16)
        seconds = time.monotonic() - start if has_caught_up else math.inf
        leader.ask("stop")
        new.receive()
        self.record("join: first read, ms", seconds * 1000)
        rate, longest = self.finish_writes(leader)
        self.record("join: updates /s", rate)
        self.record("join: longest stall, ms", longest * 1000)
        peak_kib = max(member.statistic("status", "VmHWM") for member in self.members)
        self.record("peak memory, MiB", peak_kib / 1024)

    def check_copy(self, mib):
        with contextlib.closing(sqlite3.connect(self.members[-1].directory / "db.sqlite")) as copy:
            rows = copy.execute("SELECT count(*) FROM filler").fetchone()[0]
        assert rows == mib * 256, f"the new member of {self.name} has {rows} rows"


def measure(arguments, mib):
    """Returns the clusters with their figures. They take turns, so that noise affects all."""
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        database = directory / "db.sqlite"
        create_database(database, mib)
        clusters = []
        for number, system in enumerate(arguments.systems):
            cluster = Cluster(system, directory, 27300 + 10 * number)
            stack.callback(cluster.close)
            cluster.bootstrap(database)
            clusters.append(cluster)
        os.remove(database)
        for cluster in clusters * arguments.rounds:
            cluster.measure_writes(arguments.updates)
            cluster.measure_restart()
        for cluster in clusters:
            cluster.measure_join(mib)
            cluster.check_copy(mib)
            cluster.close()
        return clusters


def cell(values):
    if values == [math.inf]:
        return "not under load"
    spread = f" ({min(values):,.0f}–{max(values):,.0f})" if len(values) > 1 else ""
    return f"{statistics.median(values):,.0f}{spread}"


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("systems", nargs="+", metavar="NAME=PROGRAM")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--updates", type=int, default=100_000)
    parser.add_argument("--mib", type=int, nargs="+", default=[128, 1024])
    arguments = parser.parse_args()
    columns = {
        f"{cluster.name}, {mib:,} MiB": cluster.figures
        for mib in arguments.mib
        for cluster in measure(arguments, mib)
    }
    print("| |", " | ".join(columns), "|")
    print("|---|" + "--:|" * len(columns))
    for row in next(iter(columns.values())):
        print(f"| {row} |", " | ".join(cell(figures[row]) for figures in columns.values()), "|")


if __name__ == "__main__":
    main()
