"""The main figures of README.md, beside etcd.

Measures three members of each system with default settings, in alternating rounds. Takes about six
minutes. docs/reference/benchmarks.md describes each row.
"""

import json
import statistics
import time
from functools import partial

from bench.benchmarks import failover
from bench.generators import stock, stock_load, stock_program
from bench.rounds import MIB, add_rounds, bold, run_rounds, table
from bench.servers import OTHER_BUILD, SYSTEMS, absolute_path, etcd, new_cluster
from tests.harness import programs

KEYS = 50_000

PUTS = "Puts per second, 64 clients"
READS = "Linearizable reads per second, 256 clients"
KUBERNETES = "Kubernetes-shaped writes per second"
PUT_LATENCY = "Put latency of one client, ms"
MEMORY = f"Memory of a member with {KEYS:,} keys, MiB"
KILLED = "Write pause after the leader is killed, ms"
FROZEN = "Write pause after the leader freezes, ms"
COMPACTION = "Slowest put during a compaction, ms"
SNAPSHOT = "Time to download a snapshot, ms"
KEEP_ALIVE = "Lease keep-alive latency of one client, ms"
HIGHER_IS_BETTER = [PUTS, READS, KUBERNETES]
ROWS = [*HIGHER_IS_BETTER, PUT_LATENCY, KILLED, FROZEN, MEMORY, COMPACTION, SNAPSHOT, KEEP_ALIVE]


def add_arguments(parser):
    add_rounds(parser, seconds=3)
    text = "compare with this binary of Tenure, instead of etcd"
    parser.add_argument("--other-build", type=absolute_path, metavar="PATH", help=text)


def main(options):
    if options.other_build:
        compare_builds(options.rounds, options.seconds, options.other_build)
        return
    for build in (programs.tenure, etcd, stock_program):
        build()
    print(format_table(measure(options.rounds, options.seconds)))


def measure(rounds, seconds):
    """Returns Tenure's and etcd's median for each row."""
    results = run_rounds(rounds, SYSTEMS, *measurements(new_cluster, seconds))
    faults = json.loads(failover.report(rounds, "json"))
    for row, pauses in write_pauses(faults):
        results.values[row] = {system: pauses[system.lower()] for system in SYSTEMS}
    return {row: results.medians(row, SYSTEMS) for row in ROWS}


def compare_builds(rounds, seconds, other_build):
    binaries = {"Tenure": programs.tenure(), OTHER_BUILD: other_build}

    def measure_pauses(_sandbox, system):
        faults = json.loads(failover.report(1, "json", alone=binaries[system]))
        return {row: pauses["tenure"][0] for row, pauses in write_pauses(faults)}

    stock_program()
    others = measurements(partial(new_cluster, other_build=other_build), seconds)
    results = run_rounds(rounds, list(binaries), *others, measure_pauses)
    print(results.table(list(binaries), baseline=OTHER_BUILD))


def measurements(create, seconds):
    """Returns the measurements with a stock client. `create` takes the place of `new_cluster`."""
    loads = [partial(load, create, seconds) for load in (measure_requests, measure_kubernetes)]
    return [*loads, partial(measure_state, create)]


def write_pauses(faults):
    for row, signal in [(KILLED, "SIGKILL"), (FROZEN, "SIGSTOP")]:
        yield row, faults[f"{signal} to the leader"]["longest time without a write, ms"]


def measure_requests(create, seconds, sandbox, system):
    cluster = create(sandbox, system).start()
    stock(cluster, "fill", 10_240, 256)
    # Two of three clients are at a follower. A random member would make the rounds differ.
    follower = cluster.followers()[0]
    yield PUT_LATENCY, float(stock(cluster, "latency", "put", 1, member=follower))
    yield KEEP_ALIVE, float(stock(cluster, "latency", "keep-alive", 1, member=follower))
    yield READS, stock_load(cluster, "get", 256, seconds)["ops/s"]
    yield PUTS, stock_load(cluster, "put", 64, seconds)["ops/s"]


def measure_kubernetes(create, seconds, sandbox, system):
    cluster = create(sandbox, system).start()
    yield KUBERNETES, stock_load(cluster, "kubernetes", 64, seconds, value_bytes=8192)["ops/s"]


def measure_state(create, sandbox, system):
    return measure_state_of(create(sandbox, system).start())


def measure_state_of(cluster):
    # The second version of each key gives the compaction something to remove. Transactions would
    # be faster, but would inflate the last 5,000 log entries, which etcd keeps in memory.
    for _ in range(2):
        stock(cluster, "fill", KEYS, 256)
    time.sleep(2)
    # The resident size would count etcd's mapped file, but not the cached files of Tenure.
    sizes = [member.process.memory_bytes("RssAnon") for member in cluster.members]
    yield MEMORY, statistics.mean(sizes) / MIB
    follower = cluster.followers()[0]
    yield SNAPSHOT, float(stock(cluster, "snapshot", member=follower))
    yield COMPACTION, float(stock(cluster, "compaction", 0, member=follower))


def advantage(row, own, other):
    """Returns the factor by which `own` is better than `other`. It is below 1 if `own` is worse."""
    return own / other if row in HIGHER_IS_BETTER else other / own


def format_table(medians):
    rows = []
    for row, (own, other) in medians.items():
        is_ahead = advantage(row, own, other) > 1
        rows.append([row, bold(own), other] if is_ahead else [row, own, bold(other)])
    return table(["", *SYSTEMS], rows)
