"""Runs the program in this directory, which docs/internals/faults.md describes."""

import os

import pytest

from tests.harness import programs
from tests.harness.processes import ROOT, stream


@pytest.mark.parametrize("threads", [1, 4], ids=["single-threaded", "multi-threaded"])
def test_faults_cause_no_violation(seed, quick, threads):
    """Every response is correct during FAULT_MINUTES of process, network and disk faults."""
    minutes = 0.5 if quick else os.environ.get("FAULT_MINUTES", 15)
    # Each runtime gets other faults.
    options = ["--threads", threads, "--seed", seed + threads, "--minutes", minutes]
    stream(ROOT / "tests/faults/run", *options, env={"TENURE": programs.tenure()})
