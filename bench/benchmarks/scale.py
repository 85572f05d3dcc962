"""A million keys, a thousand clients, and write stalls, beside etcd.

A round of all three parts takes ten minutes.
"""

import time
from functools import partial

from bench.generators import stock
from bench.rounds import MIB, add_rounds, parse_figures, positive, run_rounds
from bench.servers import LARGE_QUOTA, OTHER_BUILD, SYSTEMS, add_other_build, disk_mib, new_cluster


def add_arguments(parser):
    add_rounds(parser)
    add_other_build(parser)
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=[*PARTS], help="what to run")
    parser.add_argument("--without-etcd", action="store_true", help="measure only Tenure")
    parser.add_argument("--keys", type=positive, default=1_000_000, help="size of the large state")
    parser.add_argument("--clients", type=positive, default=1000, help="size of the fleet")
    parser.add_argument("--rate", type=positive, default=50, help="puts a second that it watches")


def main(options):
    systems = ["Tenure"] if options.without_etcd else [*SYSTEMS]
    if options.other_build:
        systems.append(OTHER_BUILD)
    measurements = [partial(PARTS[part], options) for part in options.parts]
    results = run_rounds(options.rounds, systems, *measurements)
    print(results.table(systems, baseline=None if options.without_etcd else "etcd"))


def start(options, sandbox, system, size):
    return new_cluster(sandbox, system, size, LARGE_QUOTA, other_build=options.other_build).start()


def measure_keys(options, sandbox, system):
    cluster = start(options, sandbox, system, 1)
    [member] = cluster.members
    keys = options.keys
    stock(cluster, "fill", keys, 256)
    stock(cluster, "fill", keys // 5, 256)
    time.sleep(5)
    yield f"{keys:,} keys: anonymous memory, MiB", member.process.memory_bytes("RssAnon") / MIB
    yield "disk, with reserves, MiB", disk_mib(member)
    member.kill()
    cluster.start()
    yield "CPU from a restart to the first read, s", member.process.cpu_seconds()
    get_us = float(stock(cluster, "gets", keys, 5, cluster.pids))
    yield "CPU per get of a random key afterwards, µs", get_us


def measure_fleet(options, sandbox, system):
    cluster = start(options, sandbox, system, 3)
    names = [
        f"{options.clients:,} clients list at once: CPU, s",
        "all watch: CPU per delivered event, µs",
        "p99 delay of an event, ms",
    ]
    text = stock(cluster, "fleet", options.clients, options.rate, cluster.pids)
    return parse_figures(text, names)


def measure_stalls(options, sandbox, system):
    cluster = start(options, sandbox, system, 3)
    keys = options.keys // 5
    compaction, lists, deletion = map(float, stock(cluster, "stall", keys).split())
    yield f"longest put while {keys:,} keys are compacted, ms", compaction
    yield "while they are listed eight times", lists
    yield "while they are deleted at once", deletion


PARTS = {"keys": measure_keys, "fleet": measure_fleet, "stalls": measure_stalls}
