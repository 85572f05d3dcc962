"""Runs the program in this directory, which docs/internals/faults.md describes."""

import pytest

from tests.harness import programs
from tests.harness.processes import ROOT, stream


@pytest.mark.parametrize("threads", [1, 4], ids=["single-threaded", "multi-threaded"])
def test_faults_cause_no_violation(seed, quick, threads):
    """Every response is correct during 15 minutes of process, network and disk faults."""
    # Each runtime gets other faults.
    options = ["--threads", threads, "--seed", seed + threads, "--minutes", 0.5 if quick else 15]
    stream(ROOT / "tests/faults/run", *options, env={"TENURE": programs.tenure()})
