"""A replicated SQLite database, beside dragonboat.

Each library runs in three processes, with fsync. 64 writers on the leader update 1,000 rows. The
data takes up to 12 times the largest size.
"""

import contextlib
import shutil
import sqlite3
import time

from bench.embedded import TIMEOUT_SECONDS, EmbeddedMember
from bench.rounds import (
    MIB,
    Results,
    add_rounds,
    cell,
    logs_on_failure,
    positive,
    rotated,
    spread,
    table,
)
from bench.servers import written_bytes
from tests.harness import programs
from tests.harness.processes import run
from tests.harness.sandbox import Sandbox
from tests.harness.waiting import eventually


def add_arguments(parser):
    add_rounds(parser)
    parser.add_argument("--updates", type=positive, default=100_000, help="updates in a round")
    parser.add_argument("--mib", type=positive, nargs="+", default=[128, 1024], help="data sizes")


def main(options):
    programs.debian("libsqlite3-dev")
    systems = {
        "Tenure": programs.cargo("bench/database", "database"),
        "dragonboat": programs.go("bench/dragonboat", "./database"),
    }
    results = Results()
    for mib in options.mib:
        with Sandbox() as sandbox, logs_on_failure(sandbox):
            for system, figures in measure(options, sandbox, systems, mib):
                results.add(f"{system}, {mib:,} MiB", figures)
    columns = list(results.values["updates /s"])
    rows = [[row, *(summary(results, row, it) for it in columns)] for row in results.values]
    print(table(["", *columns], rows))


def summary(results, figure, column):
    values = results.values[figure][column]
    if len(values) == 1:
        return values[0]
    return f"{cell(results.median(figure, column))} ({spread(values)})"


def measure(options, sandbox, systems, mib):
    """Yields systems with figures. The clusters last for all rounds, as they are slow to create."""
    database = sandbox.path / "db.sqlite"
    create_database(database, mib)
    clusters = [DatabaseCluster(sandbox, system, program) for system, program in systems.items()]
    for cluster in clusters:
        cluster.bootstrap(database)
    database.unlink()
    for number in range(options.rounds):
        for cluster in rotated(clusters, number):
            yield cluster.system, cluster.measure_writes(options.updates)
            yield cluster.system, cluster.measure_restart()
    for cluster in clusters:
        yield cluster.system, cluster.measure_join(mib)
        cluster.check_copy(mib)
        cluster.kill()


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


class DatabaseCluster:
    """Members that each run as `PROGRAM start|join NUMBER FIRST_PORT`, beside their `db.sqlite`.

    A member answers these requests:

        sum          the sum of the counters, from a linearizable read
        leads        1 on the leader, otherwise 0
        add NUMBER   adds a member
        write COUNT  starts the writers, which make that many increments in all
        stop         makes the writers end early
        wait         waits for the writers: increments, failed attempts, seconds, longest latency
    """

    def __init__(self, sandbox, system, program):
        self.sandbox = sandbox
        self.system = system
        self.program = program
        self.port = sandbox.port(4)
        self.members = []
        self.total = 0

    def kill(self):
        for member in self.members:
            member.process.kill()

    def spawn(self, action, database=None):
        number = len(self.members)
        command = [self.program, action, number, self.port]
        member = EmbeddedMember(self.sandbox, f"{self.system}-{number}", *command)
        if database:
            run("sync", shutil.copy(database, member.directory))
        self.members.append(member.start())

    def bootstrap(self, database):
        """Tenure imports the database on one member. dragonboat needs a copy on each."""
        self.spawn("start", database)
        for _ in range(2):
            if self.system == "Tenure":
                self.grow().ask("sum")
            else:
                self.spawn("start", database)
        self.leader().ask("sum")

    def grow(self):
        self.leader().ask(f"add {len(self.members)}")
        self.spawn("join")
        return self.members[-1]

    def leader(self):
        return eventually(
            f"{self.system} has a leader",
            lambda: next((it for it in self.members if it.ask("leads") == [1]), None),
            seconds=TIMEOUT_SECONDS,
            retry_on=(),
        )

    def bytes_written(self):
        """Waits until background work has ended, and returns the bytes written by all members."""

        def total():
            return sum(written_bytes(member.process) for member in self.members)

        def is_quiet():
            before = total()
            time.sleep(1)
            return total() - before < MIB

        eventually(f"{self.system} stops writing", is_quiet, seconds=TIMEOUT_SECONDS, interval=0)
        return total()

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
        return {
            "updates /s": rate,
            "written, MiB": (self.bytes_written() - before) / MIB,
            "longest stall, ms": longest * 1000,
        }

    def measure_restart(self):
        leader = self.leader()
        follower = next(member for member in self.members if member is not leader)
        follower.process.kill()
        start = time.monotonic()
        follower.start()
        assert follower.ask("sum") == [self.total]
        return {"restart, ms": (time.monotonic() - start) * 1000}

    def measure_join(self, mib):
        """Adds a member under load. The load is limited, in case the member never catches up."""
        leader = self.leader()
        leader.ask(f"write {1 << 60}")
        start = time.monotonic()
        new = self.grow()
        new.send("sum")
        has_caught_up = new.has_response(within_seconds=12 + mib / 16)
        seconds = time.monotonic() - start
        leader.ask("stop")
        new.receive()
        rate, longest = self.finish_writes(leader)
        return {
            "join: first read, ms": seconds * 1000 if has_caught_up else "not under load",
            "join: updates /s": rate,
            "join: longest stall, ms": longest * 1000,
            "peak memory, MiB": max(it.process.memory_bytes("VmHWM") for it in self.members) / MIB,
        }

    def check_copy(self, mib):
        with contextlib.closing(sqlite3.connect(self.members[-1].directory / "db.sqlite")) as copy:
            rows = copy.execute("SELECT count(*) FROM filler").fetchone()[0]
        assert rows == mib * 256, f"the new member of {self.system} has {rows} rows"
