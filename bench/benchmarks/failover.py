"""The pause in writes after a fault of the leader, beside etcd.

Runs `tenure bench failover`, whose clients start a write at a follower every millisecond.
"""

from bench.rounds import add_rounds
from bench.servers import etcd
from tests.harness import programs
from tests.harness.processes import output
from tests.harness.sandbox import Sandbox


def add_arguments(parser):
    add_rounds(parser)


def main(options):
    print(report(options.rounds, "markdown"))


def report(rounds, output_format, alone=None):
    """Measures Tenure and etcd, or else only the binary of Tenure that `alone` names."""
    with Sandbox() as sandbox:
        arguments = [
            f"--rounds={rounds}",
            "--gaps=1",
            f"--base-port={sandbox.port(6)}",
            f"--data={sandbox.path}",
            f"--write-out={output_format}",
        ]
        if not alone:
            arguments.append(f"--etcd-binary={etcd()}")
        return output(alone or programs.tenure(), "bench", "failover", *arguments, stderr=None)
