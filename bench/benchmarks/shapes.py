"""CPU time of many request shapes, beside etcd and ZooKeeper.

Each shape runs at two sizes on three members, and target/shapes.svg shows the growth. The shapes of
ZooKeeper's protocol, whose names begin with `zk-`, need Java and Maven.
"""

import re
import sys
from functools import partial
from typing import NamedTuple

from bench.benchmarks.zookeeper import warm_up
from bench.rounds import add_rounds, parse_figures, run_rounds, table
from bench.servers import new_cluster
from tests.harness import programs
from tests.harness.processes import output
from tests.harness.zookeeper import zookeeper_servers

OWN, PEER = SYSTEMS = ["Tenure", "peer"]
CPU, WRITTEN = FIGURES = ["CPU, ms", "written, kB"]


class Shape(NamedTuple):
    name: str
    sizes: tuple[int, int]
    # The highest acceptable ratio to the peer's CPU time; 0 if the shape is exempt.
    target: float
    description: str


def add_arguments(parser):
    add_rounds(parser)
    parser.add_argument("--only", metavar="REGEX", default=".", help="the names of the shapes")


def main(options):
    of_etcd = list(select("etcd", options.only))
    of_zookeeper = list(select("zookeeper", options.only))
    measurements = [partial(measure_etcd, it.name, size) for it in of_etcd for size in it.sizes]
    if of_zookeeper:
        measurements.append(partial(measure_zookeeper, of_zookeeper))
    if not measurements:
        sys.exit(f"no shape matches {options.only!r}")
    results = run_rounds(options.rounds, SYSTEMS, *measurements)
    print(format_table(of_etcd + of_zookeeper, results))
    programs.TARGET.mkdir(exist_ok=True)
    draw(of_etcd + of_zookeeper, results, programs.TARGET / "shapes.svg")


def generator(*arguments):
    return output(programs.go("bench", "./shapes"), *arguments, env={"ETCD_CLIENT_DEBUG": "error"})


def select(protocol, pattern):
    """Yields the shapes of a protocol whose names match."""
    for line in generator("list", protocol).splitlines():
        name, small, large, target, description = line.split(maxsplit=4)
        if re.search(pattern, name):
            yield Shape(name, (int(small), int(large)), float(target), description)


def measure(name, size, addresses, pids):
    figures = parse_figures(generator("run", name, size, addresses, pids), FIGURES)
    return {(name, size, figure): value for figure, value in figures.items()}


def measure_etcd(name, size, sandbox, system):
    cluster = new_cluster(sandbox, "etcd" if system == PEER else "Tenure").start()
    return measure(name, size, cluster.addresses, cluster.pids)


def measure_zookeeper(shapes, sandbox, system):
    servers = zookeeper_servers(sandbox, "zookeeper" if system == PEER else "tenure").start()
    warm_up(servers)
    for shape in shapes:
        for size in shape.sizes:
            yield from measure(shape.name, size, servers.connect_string, servers.pids).items()


def format_table(shapes, results):
    rows = []
    for name, (small, large), target, description in shapes:
        times = results.medians((name, large, CPU), SYSTEMS)
        ratio = results.ratio((name, large, CPU), OWN, PEER)
        small_ratio = results.ratio((name, small, CPU), OWN, PEER)
        written = results.median((name, large, WRITTEN), OWN)
        figures = [large, *times, ratio, verdict(ratio, target), small_ratio, written]
        rows.append([f"`{name}`", description, *figures])
    headings = ["shape", "", "N", CPU, PEER, "ratio", "target", "ratio at N/4", WRITTEN]
    return table(headings, rows, labels=2)


def verdict(ratio, target):
    if target == 0:
        return "exempt"
    return f"{target:g}, **missed**" if ratio > target else f"{target:g}"


def draw(shapes, results, path):
    # Importing matplotlib at the top would delay every benchmark, and the list of them.
    from bench import chart

    times = {
        shape.name: {it: results.medians((shape.name, it, CPU), SYSTEMS) for it in shape.sizes}
        for shape in shapes
    }
    chart.draw_growth(times, path)
