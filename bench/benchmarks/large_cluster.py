"""The steady state of a large Kubernetes cluster on three members, beside etcd.

Nodes update their Leases at a fixed rate, with a comparison of the revision. One write in twenty
updates a pod instead. Each member has a watcher of all keys that asks for previous values. All pods
are listed five times between two compactions. target/large-cluster.svg shows latency and memory.

100,000 nodes make 10,000 writes a second. Writes that are refused or time out are repeated. If a
system does not keep up with `--rate` on this machine, the run fails: choose a lower rate.
"""

import re
import statistics
from collections import Counter
from functools import partial

from bench.generators import stock_program
from bench.rounds import parse_figures, positive, run_rounds
from bench.servers import LARGE_QUOTA, SYSTEMS, cpu_seconds, new_cluster
from tests.harness import programs
from tests.harness.waiting import eventually

CHART = programs.TARGET / "large-cluster.svg"
CPU = "CPU time per write, µs"
SLOWEST = "slowest write, ms"
SAMPLE = ["seconds", "writes /s", "median", "p99", "slowest", "resident", "anonymous"]
THREAD_TIME = re.compile(r'tenure_thread_cpu_seconds_total\{thread="(.*)"\}')
# Threads with less CPU time per write are left out of the table.
MIN_THREAD_MICROSECONDS = 0.1
MAX_FILL_SECONDS = 3600


def add_arguments(parser):
    add = partial(parser.add_argument, type=positive)
    add("--nodes", default=100_000, help="number of nodes")
    add("--pods", default=100_000, help="number of pods, of 3 kB each")
    add("--rate", default=10_000, help="writes per second")
    add("--seconds", default=900, help="duration of the load")
    add("--compaction-seconds", default=300, help="time between two compactions")
    add("--worker-threads", help="number of Tenure's threads for clients")
    parser.add_argument("--only", choices=SYSTEMS, help="measure only this system")


def main(options):
    systems = [options.only] if options.only else SYSTEMS
    samples = {}
    results = run_rounds(1, systems, partial(measure, options, samples))
    print(results.table(systems, baseline=None if options.only else "etcd"))
    # Importing matplotlib at the top would delay every benchmark, and the list of them.
    from bench import chart

    programs.TARGET.mkdir(exist_ok=True)
    chart.draw_steady_state(samples, CHART)


def measure(options, samples, sandbox, system):
    flags = [LARGE_QUOTA]
    if options.worker_threads and system == "Tenure":
        flags.append(f"--worker-threads={options.worker_threads}")
    cluster = new_cluster(sandbox, system, 3, *flags).start()
    sizes = [options.nodes, options.pods, options.rate, options.seconds, options.compaction_seconds]
    command = [stock_program(), cluster.endpoints, "large-cluster", *sizes, cluster.pids]
    load = sandbox.start("load", *command)

    def has_begun():
        load.check_running()
        return "begin" in load.log().splitlines()

    eventually("the objects are created", has_begun, seconds=MAX_FILL_SECONDS)
    seconds_before, threads_before = cpu_seconds(cluster), thread_seconds(cluster)
    load.finish(2 * options.seconds + 60)
    each_write = 1e6 / (options.rate * options.seconds)
    yield CPU, (cpu_seconds(cluster) - seconds_before) * each_write
    for name, seconds in (thread_seconds(cluster) - threads_before).most_common():
        if seconds * each_write >= MIN_THREAD_MICROSECONDS:
            yield f"of which the threads `{name}`", seconds * each_write
    lines = [line for line in load.log().splitlines() if line[:1].isdigit()]
    samples[system] = [parse_figures(line, SAMPLE) for line in lines]
    yield from summarize(samples[system])


def thread_seconds(cluster):
    """Returns the CPU time of each kind of thread, summed over the members. etcd reports none."""
    totals = Counter()
    for member in cluster.members:
        for name, seconds in member.metrics().items():
            if match := THREAD_TIME.fullmatch(name):
                totals[match[1]] += seconds
    return totals


def summarize(samples):
    def column(name):
        return [sample[name] for sample in samples]

    yield "fewest writes /s in a sample of 5 s", min(column("writes /s"))
    yield "median latency of the median sample, ms", statistics.median(column("median"))
    yield "p99 of the median sample, ms", statistics.median(column("p99"))
    yield "p99 of the worst sample, ms", max(column("p99"))
    yield SLOWEST, max(column("slowest"))
    yield "peak resident memory of a member, MiB", max(column("resident"))
    yield "peak anonymous memory of a member, MiB", max(column("anonymous"))
