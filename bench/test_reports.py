"""Tests of the arithmetic and the formats of the reports, with made-up figures."""

import re

import pytest

from bench import documents
from bench.benchmarks import headline, large_cluster, page, shapes
from bench.rounds import Results, cell, cells, run_rounds, table
from bench.servers import SYSTEMS
from tests.harness import programs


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


def block(name, text="outdated"):
    return f"<!-- {name} -->\n\n{text}\n\n<!-- /{name} -->\n"


@pytest.fixture
def root(sandbox, monkeypatch):
    """A repository whose page has two benchmarks, and whose binary is the file `tenure`."""
    names = ["large-cluster", "headline"]
    for directory in ("docs/reference", "docs/images", "target"):
        (sandbox.path / directory).mkdir(parents=True)
    sandbox.write(documents.PAGE, "prose\n".join(map(block, [page.SETUP, *names])))
    sandbox.write(documents.README, f"before\n{block('headline')}after\n")
    binary = sandbox.write("tenure", "first build")
    monkeypatch.delenv("TENURE", raising=False)
    monkeypatch.setattr(page, "ROOT", sandbox.path)
    monkeypatch.setattr(page, "BENCHMARKS", {name: name for name in names})
    monkeypatch.setattr(page, "describe_setup", lambda: f"Measured with the {binary.read_text()}.")
    monkeypatch.setattr(programs, "tenure", lambda: binary)
    monkeypatch.setattr(programs, "TARGET", sandbox.path / "target")
    monkeypatch.setattr(large_cluster, "CHART", sandbox.path / "target/large-cluster.svg")
    return sandbox.path


def generate_page(monkeypatch, figure, before_large_cluster=lambda: None):
    """Runs `bench/run page` with benchmarks in which Tenure has `figure` and etcd has 10."""

    def report_headline(_options):
        print(headline.format_table({row: [figure, 10] for row in headline.ROWS}))

    def report_large_cluster(_options):
        before_large_cluster()
        large_cluster.CHART.write_text(f"chart of {figure}")
        print(table(["", *SYSTEMS], [[row, figure, 10] for row in documents.LARGE_CLUSTER_ROWS]))

    monkeypatch.setattr(headline, "main", report_headline)
    monkeypatch.setattr(large_cluster, "main", report_large_cluster)
    page.run_benchmark("page")


def test_the_page_replaces_only_the_blocks(root, monkeypatch):
    """The prose of both documents is kept, and README marks the better figure of each row."""
    generate_page(monkeypatch, 2000)
    text = (root / documents.PAGE).read_text()
    assert documents.BLOCK.sub("", text) == "\nprose\n\nprose\n\n"
    assert f"| {large_cluster.CPU} | 2,000 | 10 |" in text
    readme = (root / documents.README).read_text()
    assert documents.BLOCK.sub("", readme) == "before\n\nafter\n"
    assert f"| {headline.PUTS} | **2,000** | 10 |" in readme
    assert "| Slowest write in a large Kubernetes cluster, ms | 2,000 | **10** |" in readme
    assert "outdated" not in text + readme
    images = {it.name for it in (root / documents.IMAGES).iterdir()}
    assert images == {"headline-light.svg", "headline-dark.svg", "large-cluster.svg"}


@pytest.mark.parametrize(("build", "puts"), [("first build", 20), ("second build", 30)])
def test_the_page_resumes_only_with_the_same_build(root, monkeypatch, build, puts):
    """A failure changes no document. The other reports are kept, but only for the same binary."""
    before = (root / documents.PAGE).read_text()
    with pytest.raises(SystemExit, match="failed: large-cluster$"):
        generate_page(monkeypatch, 20, lambda: 1 / 0)
    assert (root / documents.PAGE).read_text() == before
    (root / "tenure").write_text(build)
    generate_page(monkeypatch, 30)
    text = (root / documents.PAGE).read_text()
    assert f"Measured with the {build}." in text
    assert f"| {headline.PUTS} | **{puts}** | 10 |" in text
    assert f"| {large_cluster.CPU} | 30 | 10 |" in text


def test_the_page_refuses_a_binary_that_changes(root, monkeypatch):
    """A rebuild during the run would mix the figures of two builds."""
    with pytest.raises(SystemExit, match="has changed"):
        generate_page(monkeypatch, 20, lambda: (root / "tenure").write_text("second build"))


def test_the_documents_have_their_blocks():
    """Otherwise, `bench/run page` would refuse to start."""
    documents.check_blocks(page.ROOT, [page.SETUP, *page.BENCHMARKS])


def test_the_page_has_no_figures_of_its_own():
    """A table of figures outside the blocks would not be regenerated."""
    prose = documents.BLOCK.sub("", (page.ROOT / documents.PAGE).read_text())
    assert [text for _, _, text in cells(prose) if re.fullmatch(r"[\d,.]+", text)] == []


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
