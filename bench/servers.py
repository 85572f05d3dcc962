"""The servers that the benchmarks compare, and the resources that they use."""

import os
from pathlib import Path

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import output

SYSTEMS = ["Tenure", "etcd"]
# The name in a report of the binary that `--other-build` selects.
OTHER_BUILD = "other build"
LARGE_QUOTA = f"--quota-backend-bytes={8 << 30}"


def absolute_path(text):
    """Parses an option that is a path. Programs do not run in the caller's directory."""
    return Path(text).absolute()


def add_other_build(parser):
    text = "also measure this binary of Tenure, such as the result of packaging/build"
    parser.add_argument("--other-build", type=absolute_path, metavar="PATH", help=text)


def etcd():
    """The binary that ETCD names, or else the newest release of etcd."""
    path = os.environ.get("ETCD")
    return absolute_path(path) if path else programs.etcd(programs.NEWEST_ETCD)


def new_cluster(sandbox, system, size=3, *flags, other_build=None, **options):
    """Returns a `Cluster` of one of `SYSTEMS`, or of `OTHER_BUILD`. It does not run yet."""
    if system == "etcd":
        command = [etcd()]
    else:
        command = [{"Tenure": programs.tenure(), OTHER_BUILD: other_build}[system], "serve"]
    return Cluster(sandbox, size, *flags, command=command, **options)


def cpu_seconds(cluster):
    """Returns the CPU time of all members since their last start."""
    return sum(member.process.cpu_seconds() for member in cluster.members)


def written_bytes(process):
    """Returns the number of bytes that a process has written to disk."""
    words = Path(f"/proc/{process.pid}/io").read_text().split()
    return int(words[words.index("write_bytes:") + 1])


def disk_mib(member):
    # If the member deletes a file meanwhile, du fails but still prints the total.
    return int(output("du", "-sm", member.data_dir, check=False).split()[0])
