"""Reads paths of cgroups until its input ends, and then removes them.

As a separate process, it also cleans up after a test run that is killed. pytest-xdist kills its
workers a few seconds after an interrupt, which is too soon for a node to stop.
"""

import functools
import sys

from tests.harness.processes import run
from tests.harness.waiting import eventually

for cgroup in sys.stdin.read().splitlines():
    eventually(
        f"{cgroup} is empty", functools.partial(run, "find", cgroup, "-type", "d", "-delete")
    )
