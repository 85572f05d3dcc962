"""Guards the cost of a request. Needs the release build for x86-64, and an idle machine."""

import json

import pytest

from bench.benchmarks import instructions

TOLERANCE = 0.05


def test_requests_cost_what_was_recorded(sandbox):
    """The instructions and allocations per request are within 5% of the recorded counts."""
    counts = instructions.measure(sandbox)
    print(instructions.report(counts))
    recorded = json.loads(instructions.RECORDED.read_text())
    # A gain fails too: unless it is recorded, it would hide a later loss.
    expected = {load: pytest.approx(it, rel=TOLERANCE) for load, it in recorded.items()}
    assert counts == expected, "if the change is intended, run `bench/run instructions --record`"
