"""All figures of docs/reference/benchmarks.md and README.md, from one build.

Runs the benchmarks of that page one after another, and then replaces the generated blocks and the
charts of both documents. Takes about 45 minutes on an idle machine. Needs Java, Maven,
micromamba, Valgrind and libsqlite3-dev.

The reports are saved in target/page, by the hash of the binary. After a failure or an interruption,
the same command therefore runs only the missing benchmarks, and never mixes different builds.
"""

import argparse
import contextlib
import datetime
import importlib
import io
import os
import re
import shlex
import shutil
import sys
import time
import traceback
from pathlib import Path

from bench import documents
from bench.benchmarks import large_cluster
from bench.servers import etcd
from tests.harness import programs
from tests.harness.processes import ROOT, output

# The arguments of `bench/run`, by the name of the page's block that shows the report.
BENCHMARKS = {
    "large-cluster": "large-cluster --rate=1000 --seconds=345 --compaction-seconds=150",
    "headline": "headline",
    "compare": "compare --seconds=2",
    "zones": "zones -- latency-3 latency-5",
    "zookeeper": "zookeeper --rounds=1",
    "tenants": "tenants --rounds=1",
    "cores": "cores",
    "replicated": "replicated --seconds=2",
    "groups": "groups --rounds=1",
    "database": "database --mib 128",
}
# The block that describes the build and the machine.
SETUP = "setup"


def add_arguments(parser):
    parser.add_argument("--again", action="store_true", help="discard this build's saved reports")


def main(options):
    if os.environ.get("TENURE"):
        sys.exit("unset TENURE: the server and the libraries must be built from the same checkout")
    documents.check_blocks(ROOT, [SETUP, *BENCHMARKS])
    build = programs.digest(programs.tenure())
    directory = programs.TARGET / "page" / build
    if options.again:
        shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True, exist_ok=True)
    blocks = {SETUP: saved(directory / f"{SETUP}.md", describe_setup)}
    for name, arguments in BENCHMARKS.items():
        # A peer can fail under load. The run is unattended, so the other benchmarks go on.
        try:
            blocks[name] = block_of(arguments, directory, build)
        except Exception:
            traceback.print_exc()
    if failed := [name for name in BENCHMARKS if name not in blocks]:
        sys.exit(f"no document was changed, because these benchmarks failed: {', '.join(failed)}")
    documents.write(ROOT, blocks, directory / large_cluster.CHART.name)


def saved(path, produce):
    """Returns the text of `path`. If there is no such file, saves the result of `produce()`."""
    if not path.exists():
        path.write_text(produce())
    return path.read_text()


def block_of(arguments, directory, build):
    """Returns a benchmark's command and its report, which is measured unless it was saved."""

    def measure():
        print(f"==== bench/run {arguments}", file=sys.stderr)
        began = time.monotonic()
        module, report = run_benchmark(arguments)
        if programs.digest(programs.tenure()) != build:
            sys.exit(f"{programs.tenure()} has changed during the run")
        if module is large_cluster:
            shutil.copy(large_cluster.CHART, directory)
        print(f"==== {time.monotonic() - began:.0f} s\n{report}", file=sys.stderr)
        return report

    report = saved(directory / f"{'-'.join(re.findall(r'[a-z0-9]+', arguments))}.md", measure)
    return f"`bench/run {arguments}`:\n\n{report}"


def run_benchmark(arguments):
    """Returns the module of a benchmark, and the report that it has printed."""
    name, *options = shlex.split(arguments)
    module = importlib.import_module(f"{__package__}.{name.replace('-', '_')}")
    parser = argparse.ArgumentParser(prog=f"bench/run {name}")
    module.add_arguments(parser)
    with contextlib.redirect_stdout(io.StringIO()) as report:
        module.main(parser.parse_args(options))
    return module, report.getvalue().strip()


def describe_setup():
    processor = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    cores = f"{len(os.sched_getaffinity(0))} cores" + (f" ({processor[1]})" if processor else "")
    return documents.wrap(
        f"Measured on {datetime.date.today()} with Tenure {version('Tenure', programs.tenure())} "
        f"({describe_build()}) and etcd {version('etcd', etcd())}. All servers and clients shared "
        f"{cores} and one disk."
    )


def describe_build():
    commit = output("git", "rev-parse", "--short=8", "HEAD")
    # The documents are the output of this command, and no part of the build.
    changes = output("git", "status", "--porcelain", "--", ".", ":!docs", ":!*.md")
    return f"the plain release build of `{commit}`" + (", with local changes" if changes else "")


def version(system, program):
    return re.search(rf"{system} Version: (\S+)", output(program, "--version"))[1]
