"""Instructions and allocations of the Raft core, beside raft-rs.

The counts are for one entry on three nodes together. See bench/cores/README.md.
"""

import re

from bench.rounds import table
from tests.harness import programs
from tests.harness.processes import run

CORES = ["tenure", "raft-rs"]
# Where each of Valgrind's tools prints its count: instructions, and allocations.
PATTERNS = {"callgrind": r"Collected : (\d+)", "dhat": r"Total: .* in ([\d,]+) blocks"}


def add_arguments(parser):
    parser.add_argument("--only", choices=CORES, help="measure only this core")


def main(options):
    programs.debian("valgrind")
    rows = [
        [core, in_flight, *(per_entry(tool, core, in_flight) for tool in PATTERNS)]
        for core in ([options.only] if options.only else CORES)
        for in_flight in (1, 64, 1024)
    ]
    print(table(["core", "in flight", "instructions an entry", "allocations an entry"], rows))


def per_entry(tool, core, in_flight):
    """Subtracts a short run from a long one, which excludes the cost of starting the cluster."""
    few = max(8 * in_flight, 512)
    many = 3 * few
    return (count(tool, core, in_flight, many) - count(tool, core, in_flight, few)) / (many - few)


def count(tool, *arguments):
    valgrind = ["valgrind", f"--tool={tool}", f"--{tool}-out-file=/dev/null"]
    report = run(*valgrind, programs.cargo("bench/cores", "cores"), *arguments).stderr
    return int(re.search(PATTERNS[tool], report)[1].replace(",", ""))
