"""Tests of the arithmetic and the formats of the reports, with made-up figures."""

from bench.benchmarks import headline, shapes
from bench.rounds import Results, cell, run_rounds
from bench.servers import SYSTEMS


def test_rounds_alternate_and_ratios_are_paired():
    """A ratio is the median of the rounds' ratios, and not the ratio of the medians."""
    order = []
    values = {"Tenure": [1, 20, 30], "etcd": [2, 10, 60]}

    def measure(_sandbox, system):
        order.append(system)
        return {"time": values[system].pop(0)}

    report = run_rounds(3, SYSTEMS, measure).table(SYSTEMS, baseline="etcd")
    assert order == ["Tenure", "etcd", "etcd", "Tenure", "Tenure", "etcd"]
    assert report.splitlines()[-1] == "| time | 20 | 10 | 0.50 |"


def test_a_cell_keeps_significant_digits():
    """A small figure is not rounded to zero, and a missing one is not shown as zero."""
    values = [12345.6, 12.34, 1.234, 0.001234, 0, None]
    assert list(map(cell, values)) == ["12,346", "12.3", "1.23", "0.0012", "0", "-"]


def test_the_headline_replaces_only_its_section(sandbox):
    """`headline --write` keeps the rest of README.md, and marks the better figure of each row."""
    before, after = "before\n<!-- headline -->\n", "\n<!-- /headline -->\nafter\n"
    readme = sandbox.write("README.md", f"{before}outdated{after}")
    images = sandbox.path / "docs/images"
    images.mkdir(parents=True)
    medians = {headline.PUTS: [20, 10], headline.KEEP_ALIVE: [20, 10]}
    report = headline.format_table(medians)
    assert f"| {headline.PUTS} | **20** | 10 |" in report
    assert f"| {headline.KEEP_ALIVE} | 20 | **10** |" in report
    headline.write(readme, medians, report)
    assert readme.read_text() == f"{before}{headline.PICTURE}\n\n{report}{after}"
    assert {it.name for it in images.iterdir()} == {"headline-light.svg", "headline-dark.svg"}


def test_a_shape_is_judged_at_its_larger_size(sandbox):
    """The table of the shapes marks a missed target, and their chart has a plot for each."""
    targets = {"met": 1.0, "slow": 0.8, "free": 0}
    listed = [shapes.Shape(name, (10, 40), target, "N keys") for name, target in targets.items()]
    results = Results()
    for name in targets:
        results.add(shapes.OWN, {(name, 10, shapes.CPU): 40, (name, 40, shapes.CPU): 90})
        results.add(shapes.OWN, {(name, 40, shapes.WRITTEN): 7})
        results.add(shapes.PEER, {(name, 10, shapes.CPU): 20, (name, 40, shapes.CPU): 100})
    assert shapes.format_table(listed, results).splitlines()[2:] == [
        "| `met` | N keys | 40 | 90 | 100 | 0.90 | 1 | 2 | 7 |",
        "| `slow` | N keys | 40 | 90 | 100 | 0.90 | 0.8, **missed** | 2 | 7 |",
        "| `free` | N keys | 40 | 90 | 100 | 0.90 | exempt | 2 | 7 |",
    ]
    path = sandbox.path / "shapes.svg"
    shapes.draw(listed, results, path)
    assert path.read_text().count('id="axes_') == len(targets)
