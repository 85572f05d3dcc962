"""Whether one user can disturb another, or keep root from acting.

Runs each load of a noisy user beside a quiet user, on a new cluster of three members. The quiet
user puts, gets, watches, grants leases, holds and hands over locks, and has ZooKeeper sessions, at
the leader and at a follower. Meanwhile root runs `tenure top`, `tenure kill` and a change of
permissions. The modes are:

  limits  the noisy user has the quota and the write rate of docs/operate/tenants.md
  users   the users have no limits
  hosts   there is no authentication, so only the addresses differ

Fails if the quiet user sees an error or waits for more than 500 ms, if a command of root fails or
takes more than 2 s, or if a load evades the write rate. With limits, the table shows what the log
and the state have gained, divided by the three members, at each of which the rate is 1 MB/s. These
figures include the quiet user's few writes.

Under the three loads with 64,000 nested operations, which miss the target, the bound is 1,300 ms.

`entries` is not a load: it measures the most expensive legal entries on an idle cluster.

This benchmark runs only against Tenure.
"""

import json
import re
import subprocess
import sys
import time
from dataclasses import dataclass, field

from bench.rounds import logs_on_failure, positive, table
from bench.servers import LARGE_QUOTA, new_cluster
from tests.harness import programs
from tests.harness.processes import output, run
from tests.harness.sandbox import Sandbox, repeating

LIMITS, USERS, HOSTS = MODES = ["limits", "users", "hosts"]
ENTRIES = "entries"
PASSWORD = "secret"
UNUSED_HOST = "127.3.0.1"
QUIET_LIMIT_MS = 500
# Three long entries in a row miss the target, because three members apply them on two cores. Each
# member admits one heavy write at a time. This bound only keeps the wait from getting worse.
LONG_ENTRIES_LIMIT_MS = 1300
ROOT_LIMIT_MS = 2000
ROOT_TIMEOUT_SECONDS = 5
RATE_BYTES = 1_000_000
# How far a load may exceed the rate, besides its largest write.
RATE_TOLERANCE = 1.5
# The leader sends its whole log to each follower, and little else.
LOG_METRIC = "etcd_network_peer_sent_bytes_total"
STATE_METRIC = "etcd_mvcc_db_total_size_in_bytes"
HEADINGS = [
    "load",
    "mode",
    "missed",
    "quiet: slowest operation",
    "quiet: longest wait, ms",
    "quiet: errors",
    "root: longest wait, ms",
    "noisy: successes /s",
    "noisy: refusals /s",
    "log, MB/s",
    "state, MB/s",
]


@dataclass
class Result:
    """The figures of one load in one mode."""

    load: str
    mode: str
    # The explanation of each miss, by the subject that the table shows.
    misses: dict = field(default_factory=dict)
    quiet: tuple = (None, None, None)
    root_ms: float | None = None
    noisy: tuple = (None, None)
    growth: tuple = (None, None)

    def row(self):
        figures = [*self.quiet, self.root_ms, *self.noisy, *self.growth]
        return [self.load, self.mode, ", ".join(self.misses) or None, *figures]


def add_arguments(parser):
    add = parser.add_argument
    add("--list", action="store_true", help="describe the loads, and run none")
    add("--only", type=re.compile, default="", metavar="REGEX", help="select loads by name")
    add("--modes", nargs="+", choices=MODES, default=MODES, help="select modes")
    add("--seconds", type=positive, default=4, help="duration of a load")
    add("--random", type=int, default=3, metavar="COUNT", help="number of random loads")
    add("--seed", type=positive, default=1, help="seed of the first random load")


def main(options):
    loads = json.loads(output(generator(), "list", options.seed, options.random))
    loads = [load for load in loads if options.only.search(load["name"])]
    if options.list:
        rows = [[it["name"], ", ".join(it["modes"] or MODES), it["about"]] for it in loads]
        print(table(["load", "modes", "requests"], rows, labels=3))
        return
    results = [
        run_load(load, mode, max(options.seconds, load["min_seconds"]))
        for load in loads
        for mode in options.modes
        if mode in (load["modes"] or MODES)
    ]
    if results:
        print(table(HEADINGS, [result.row() for result in results], labels=4), end="\n\n")
    if options.only.search(ENTRIES):
        print(measure_entries(), end="\n\n")
    elif not results:
        sys.exit("no load is selected")
    misses = [f"{it.load}, {it.mode}: {text}" for it in results for text in it.misses.values()]
    if misses:
        sys.exit("\n".join(["Missed:", *misses]))


def generator():
    return programs.go("bench", "./isolation")


def start_cluster(sandbox, flags=()):
    cluster = new_cluster(sandbox, "Tenure", zookeeper=True)
    if not any(flag.startswith("--quota-backend-bytes") for flag in flags):
        flags = [LARGE_QUOTA, *flags]
    for member in cluster.members:
        member.flags = [flag.format(name=member.data_dir) for flag in flags]
    return cluster.start()


def ports(cluster):
    """Describes the members to the generator, the leader first."""
    members = [cluster.leader(), *cluster.followers()]
    addresses = ",".join(f"{it.address}:{it.zookeeper_address}" for it in members)
    return addresses.replace("127.0.0.1:", "")


def enable_users(cluster):
    """Gives each user a prefix, and makes `cluster.ctl` act as root."""
    for user in ("root", "noisy", "quiet"):
        cluster.ctl("user", "add", f"{user}:{PASSWORD}")
        cluster.ctl("role", "add", user)
        cluster.ctl("role", "grant-permission", user, "readwrite", f"/{user}/", "--prefix")
        cluster.ctl("user", "grant-role", user, user)
    cluster.ctl("auth", "enable")
    cluster.client_flags = [f"--user=root:{PASSWORD}"]


def set_limits(cluster, load):
    cluster.ctl("quota", "set", "/noisy/", "--keys=100000", "--bytes=500MB", "--force")
    for user in ("noisy", "digest:noisy"):
        cluster.ctl("quota", "set-rate", user, "--writes=500", f"--bytes={RATE_BYTES}")
    if load["limit"]:
        cluster.ctl("quota", *load["limit"])


class User:
    """The process of the quiet or the noisy user. The constructor waits until it is ready."""

    def __init__(self, cluster, name, *arguments):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        command = [generator(), name, ports(cluster), *arguments]
        # The users would have their own machines. Here neither may take more than one core.
        self.process = cluster.sandbox.start(name, *command, env={"GOMAXPROCS": 1}, **pipes)
        self.input, self.output = self.process.popen.stdin, self.process.popen.stdout
        cluster.sandbox.enter_context(self.output)
        self.read()

    def begin(self):
        self.input.write(b"\n")
        self.input.flush()

    def read(self):
        """Waits for the next line. Raises `CommandFailed` if the process fails instead."""
        line = self.output.readline()
        if not line:
            self.process.finish()
        return json.loads(line)

    def finish(self):
        """Returns the result. The quiet user ends now, and the noisy one when its time is up."""
        self.input.close()
        return self.read()


def run_load(load, mode, seconds):
    """Runs a load on a cluster of its own, so that it cannot spoil the next one."""
    result = Result(load["name"], mode)
    try:
        with Sandbox() as sandbox, logs_on_failure(sandbox):
            measure(start_cluster(sandbox, load["flags"] or ()), load, seconds, result)
    except Exception as error:
        result.misses["run"] = f"the run has failed: {str(error)[:500]}"
    print(table(HEADINGS, [result.row()]).splitlines()[-1], file=sys.stderr)
    return result


def measure(cluster, load, seconds, result):
    cluster.ctl("role", "add", "spare")
    if result.mode != HOSTS:
        enable_users(cluster)
    noisy = User(cluster, "noisy", result.mode, load["name"], seconds)
    if result.mode == LIMITS:
        set_limits(cluster, load)
    quiet = User(cluster, "quiet", result.mode, load["quiet_watches"])
    leader = cluster.leader()
    before = leader.metrics()
    began = time.monotonic()
    quiet.begin()
    noisy.begin()
    # Root acts when the load has built up.
    time.sleep(min(1, seconds / 3))
    with repeating(lambda: act_as_root(cluster, result), interval=0.5):
        judge_noisy(noisy.finish(), result)
        elapsed = time.monotonic() - began
        limit_ms = LONG_ENTRIES_LIMIT_MS if load["has_long_entries"] else QUIET_LIMIT_MS
        judge_quiet(quiet.finish(), limit_ms, result)
    for member in cluster.members:
        member.process.check_running()
    if result.mode == LIMITS:
        judge_growth(before, leader.metrics(), elapsed, load["burst"], result)


def act_as_root(cluster, result):
    """Runs the commands of an incident. Each includes its login."""
    permission = ["role", "grant-permission", "spare", "read", f"/spare/{time.monotonic_ns()}"]
    for command in (["top"], ["kill", UNUSED_HOST], permission):
        if "root" in result.misses:
            return
        began = time.monotonic()
        try:
            done = run(*cluster.ctl_command(*command), check=False, timeout=ROOT_TIMEOUT_SECONDS)
            # `kill` fails once all members have responded that they do not know the address.
            is_expected = done.stderr.strip() == f"Error: {UNUSED_HOST} has no connection"
            error = done.stderr.strip() if done.returncode and not is_expected else ""
        except subprocess.TimeoutExpired:
            error = "no response"
        waited = (time.monotonic() - began) * 1000
        result.root_ms = max(result.root_ms or 0, waited)
        if error or waited > ROOT_LIMIT_MS:
            result.misses["root"] = f"`tenure {command[0]}` took {waited:.0f} ms. {error}".strip()


def judge_noisy(tally, result):
    print(f"{result.load}, {result.mode}: {json.dumps(tally)}", file=sys.stderr)
    counts = tally["succeeded"], sum(tally["refused"].values())
    result.noisy = tuple(count / tally["seconds"] for count in counts)
    if tally["unexpected"]:
        result.misses["load"] = f"the load got unexpected errors: {tally['unexpected']}"


def judge_quiet(seen, limit_ms, result):
    operation, waited = max(seen["waits"].items(), key=lambda pair: pair[1])
    result.quiet = (operation, waited, sum(seen["errors"].values()))
    if waited > limit_ms:
        result.misses["wait"] = f"{operation} took {waited:.0f} ms"
    if seen["errors"]:
        result.misses["errors"] = "; ".join(list(seen["errors"])[:4])


def judge_growth(before, after, seconds, burst, result):
    """Judges the difference between two samples of the leader's metrics."""

    def growth(metric):
        names = [name for name in after if name.startswith(metric)]
        return max(after[name] - before.get(name, 0) for name in names) / 3

    added = [growth(LOG_METRIC), growth(STATE_METRIC)]
    result.growth = tuple(amount / seconds / 1e6 for amount in added)
    allowed = RATE_TOLERANCE * RATE_BYTES * seconds + burst
    if burst and max(added) > allowed:
        text = f"{max(added) / 1e6:.1f} MB passed each member; at most {allowed / 1e6:.1f} may"
        result.misses["rate"] = text


def measure_entries():
    with Sandbox() as sandbox, logs_on_failure(sandbox):
        entries = json.loads(output(generator(), "entries", ports(start_cluster(sandbox))))
    rows = [[it["name"], it["error"] or None, it["response"], round(it["cpu"])] for it in entries]
    return table(["entry", "error", "response, ms", "CPU of the leader, ms"], rows, labels=2)
