"""Slow links, cut links and slow leaders, beside etcd and ZooKeeper.

Runs `tenure bench zones`. A round of all scenarios takes 15 minutes. Needs Java and Maven.

    bench/run zones -- latency-3 slow-cpu --tls --rounds 3
"""

from bench.servers import etcd
from tests.harness import programs
from tests.harness.processes import output
from tests.harness.sandbox import Sandbox


def add_arguments(parser):
    parser.add_argument("arguments", nargs="*", help="arguments of `tenure bench zones`, after --")


def main(options):
    with Sandbox() as sandbox:
        arguments = [
            f"--etcd-binary={etcd()}",
            f"--zookeeper-classpath={programs.class_path('zookeeper')}",
            f"--base-port={sandbox.port(15)}",
            # The data is not in the sandbox, so that the members' logs outlast a failure.
            f"--data={programs.TARGET}/zones",
            "--write-out=markdown",
            *options.arguments,
        ]
        print(output(programs.tenure(), "bench", "zones", *arguments, stderr=None))
