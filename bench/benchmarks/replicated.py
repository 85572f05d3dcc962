"""A replicated counter, beside openraft and hashicorp/raft.

Each library runs in three processes, with fsync. The leader makes the proposals.
"""

from functools import partial

from bench.embedded import EmbeddedMember
from bench.rounds import add_rounds, run_rounds, table
from tests.harness import programs
from tests.harness.waiting import eventually

LIBRARIES = ["tenure", "openraft", "hashicorp"]
FIGURES = ["proposals /s", "p50, µs", "p99, µs"]


def add_arguments(parser):
    add_rounds(parser, seconds=3)


def main(options):
    rows = []
    for in_flight in (1, 256):
        measurement = partial(measure, in_flight, options.seconds)
        results = run_rounds(options.rounds, LIBRARIES, measurement)
        for library in LIBRARIES:
            rows.append([in_flight, library, *(results.median(it, library) for it in FIGURES)])
    print(table(["in flight", "library", *FIGURES], rows, labels=2))


def program(library):
    if library == "hashicorp":
        return programs.go("bench", "./replicated/hashicorp")
    return programs.cargo("bench/replicated", "replicated")


def measure(in_flight, seconds, sandbox, library):
    # A member listens on the base port plus its id.
    arguments = [sandbox.port(3) - 1, in_flight, seconds]
    members = [
        EmbeddedMember(sandbox, f"n{number}", program(library), library, number, *arguments).start()
        for number in (1, 2, 3)
    ]
    leader = eventually(
        "the leader exits after its measurement",
        lambda: next((it for it in members if not it.process.is_running()), None),
        seconds=seconds + 30,
    )
    leader.process.finish()
    return zip(FIGURES, leader.receive(), strict=True)
