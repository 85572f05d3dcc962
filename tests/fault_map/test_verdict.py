"""The grid, the verdicts and the picture. These cases start no process."""

from xml.etree import ElementTree

import pytest

from tests.fault_map import picture
from tests.fault_map.grid import CELLS
from tests.fault_map.verdict import EXCEPTIONS, TOLERANCES, compare, mark, violations

NAMES = [cell.name for cell in CELLS]


def figures(**changes):
    """Returns a run in which only the group "one" may have seen a fault."""
    perfect = {name: 100 if name.endswith("_percent") else 0 for name in TOLERANCES}
    groups = {"all": perfect, "one": perfect | changes}
    return {f"{group}.{name}": it for group in groups for name, it in groups[group].items()}


@pytest.mark.parametrize(
    ("figure", "tolerated", "too_bad"),
    [
        ("writes_percent", 90, 89.9),
        ("reads_percent", 90, 89.9),
        ("writes_gap_s", 3, 3.01),
        ("reads_gap_s", 3, 3.01),
        ("lost_sessions", 0, 1),
        ("ended_watches", 0, 1),
        ("ended_waits", 0, 1),
        ("overlap_s", 1, 1.01),
    ],
)
def test_each_figure_counts_beyond_its_tolerance(figure, tolerated, too_bad):
    perfect = [figures()]
    for value, verdicts in ((tolerated, ("level", "level")), (too_bad, ("worse", "better"))):
        runs = [figures(**{figure: value})]
        assert (compare(runs, perfect).verdict, compare(perfect, runs).verdict) == verdicts


def test_a_win_does_not_make_up_for_a_loss():
    comparison = compare([figures(ended_watches=1)], [figures(writes_percent=0)])
    assert comparison.verdict == "worse"
    assert list(map(str, comparison.losses)) == ["one.ended_watches 1 vs 0"]


def test_the_best_run_is_compared_with_the_worst():
    bad = [figures(writes_percent=it) for it in (20, 60)]
    for worst, verdicts in ((65, ("level", "level")), (75, ("worse", "better"))):
        good = [figures(writes_percent=it) for it in (100, worst)]
        assert (compare(bad, good).verdict, compare(good, bad).verdict) == verdicts


def test_a_loss_must_be_in_the_same_figure_in_each_run():
    erratic = [figures(lost_sessions=1), figures(reads_percent=0)]
    assert compare(erratic, [figures()] * 2).verdict == "level"


@pytest.mark.parametrize(("tenure", "etcd", "runs"), [(0, 0, 1), (0, 1, 2), (1, 0, 4)])
def test_a_difference_needs_repeats(tenure, etcd, runs):
    tenure, etcd = [figures(lost_sessions=tenure)], [figures(lost_sessions=etcd)]
    finals = [compare(tenure * count, etcd * 4).is_final for count in range(1, runs + 1)]
    assert finals == [False] * (runs - 1) + [True]


def test_an_exception_covers_only_a_loss_in_its_cell():
    excepted = "3/bandwidth/mild/all/lasting/large-put"
    worse = compare([figures(writes_percent=50)], [figures()])
    assert mark(excepted, worse) == "exception"
    assert mark("3/bandwidth/mild/all/lasting", worse) == "worse"
    assert mark(excepted, compare([figures()], [figures()])) == "level"
    assert mark(excepted, compare([figures(lost_sessions=1)], [figures()])) == "worse"
    assert mark(excepted, None) == "failed"


def test_the_contract():
    marks = {"a": "better", "b": "level", "c": "level", "d": "exception"}
    assert not violations(marks, is_whole_map=True)
    assert violations(marks | {"b": "worse"}, is_whole_map=True) == ["b: worse"]
    assert violations(marks | {"b": "failed"}, is_whole_map=False) == ["b: failed"]
    assert violations(marks | {"e": "level"}, is_whole_map=True)
    assert not violations(marks | {"e": "level"}, is_whole_map=False)


def test_the_grid_has_enough_distinct_cells():
    assert len(set(NAMES)) == len(NAMES) >= 150


def test_each_exception_has_a_cell():
    assert set(EXCEPTIONS) <= set(NAMES)


def test_each_cell_has_its_own_place_in_the_picture():
    svg = ElementTree.fromstring(picture.draw(dict.fromkeys(NAMES, "level")))
    places = {it.findtext("{*}title"): it.get("transform") for it in svg.findall("{*}g")}
    assert len({places[name] for name in NAMES}) == len(NAMES)
