"""A fault that had no effect would make its cells level, and the map would pass."""

import contextlib

import pytest

from tests.fault_map import trial
from tests.fault_map.grid import AMOUNTS, Cell

pytestmark = pytest.mark.root


@pytest.mark.parametrize("kind", AMOUNTS)
def test_a_standstill_stops_the_puts(system, kind):
    """Each kind of fault stops the puts of all members for its 5 s, and then they resume."""
    trial.prepare([system])
    cell = Cell(3, kind, "standstill", "all", "moment")
    figures = trial.run_trial(cell, system, contextlib.nullcontext())["figures"]
    for group in ("all", "one"):
        assert figures[f"{group}.writes_gap_s"] > 3, figures
        assert 25 < figures[f"{group}.writes_percent"] < 100, figures
