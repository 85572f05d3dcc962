"""CPU time of many request shapes, beside etcd and ZooKeeper.

Each shape runs at two sizes on three members, and target/shapes.svg shows the growth. The shapes of
ZooKeeper's protocol, whose names begin with `zk-`, need Java and Maven.
"""

import re
import sys
from functools import partial

from bench.benchmarks.zookeeper import warm_up
from bench.rounds import add_rounds, run_rounds
from bench.servers import new_cluster
from tests.harness import programs
from tests.harness.processes import output
from tests.harness.zookeeper import zookeeper_servers


def add_arguments(parser):
    add_rounds(parser)
    parser.add_argument("--only", metavar="REGEX", default=".", help="the names of the shapes")


def main(options):
    measurements = [partial(measure_etcd, *run) for run in select("etcd", options.only)]
    if runs := list(select("zookeeper", options.only)):
        measurements.append(partial(measure_zookeeper, runs))
    if not measurements:
        sys.exit(f"no shape matches {options.only!r}")
    results = run_rounds(options.rounds, ["tenure", "peer"], *measurements)
    # The Go program writes the report, because it has each shape's description and target.
    lines = [
        f"{system} {run} {figures}\n"
        for run, systems in results.values.items()
        for system, rounds in systems.items()
        for figures in rounds
    ]
    programs.TARGET.mkdir(exist_ok=True)
    print(shapes("report", programs.TARGET / "shapes.svg", input="".join(lines)))


def shapes(*arguments, **options):
    env = {"ETCD_CLIENT_DEBUG": "error"}
    return output(programs.go("bench", "./shapes"), *arguments, env=env, **options)


def select(protocol, pattern):
    """Yields the name and the size of each run."""
    for name, *sizes in map(str.split, shapes("list", protocol).splitlines()):
        if re.search(pattern, name):
            yield from ((name, size) for size in sizes)


def measure_etcd(name, size, sandbox, system):
    cluster = new_cluster(sandbox, "etcd" if system == "peer" else "Tenure").start()
    yield f"{name} {size}", shapes("run", name, size, cluster.addresses, cluster.pids)


def measure_zookeeper(runs, sandbox, system):
    servers = zookeeper_servers(sandbox, "zookeeper" if system == "peer" else "tenure").start()
    warm_up(servers)
    for name, size in runs:
        yield f"{name} {size}", shapes("run", name, size, servers.connect_string, servers.pids)
