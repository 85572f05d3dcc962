"""The generated blocks of the benchmarks page and of README.md.

A block is the text between the lines `<!-- NAME -->` and `<!-- /NAME -->`.
"""

import re
import shutil
import sys
import textwrap

from bench.benchmarks import headline, large_cluster
from bench.rounds import cells
from bench.servers import SYSTEMS

PAGE = "docs/reference/benchmarks.md"
README = "README.md"
IMAGES = "docs/images"
BLOCK = re.compile(r"^<!-- ([\w-]+) -->\n.*?^<!-- /\1 -->$", re.DOTALL | re.MULTILINE)
PICTURE = f"""\
<picture>
  <source media="(prefers-color-scheme: dark)" srcset="{IMAGES}/headline-dark.svg">
  <img alt="A bar chart of the ratios in the table below" src="{IMAGES}/headline-light.svg">
</picture>"""
# The rows of the large cluster's report that README shows, with their labels there.
LARGE_CLUSTER_ROWS = {
    large_cluster.CPU: "CPU time per write in a large Kubernetes cluster, µs",
    large_cluster.SLOWEST: "Slowest write in a large Kubernetes cluster, ms",
}


def wrap(paragraph):
    return textwrap.fill(paragraph, 100, break_on_hyphens=False)


def check_blocks(root, page_blocks):
    """Exits unless the page has exactly these blocks, and README has its own."""
    for document, expected in [(PAGE, page_blocks), (README, ["headline"])]:
        found = BLOCK.findall((root / document).read_text())
        if sorted(found) != sorted(expected):
            sys.exit(f"{document} must have the blocks {expected}, but has {found}")


def write(root, blocks, large_cluster_chart):
    """Replaces the page's `blocks`, README's summary of them, and the charts of both."""
    figures = dict(figures_of(blocks["headline"], {row: row for row in headline.ROWS}))
    figures |= figures_of(blocks["large-cluster"], LARGE_CLUSTER_ROWS)
    summary = [PICTURE, headline.format_table(figures), blocks["setup"]]
    draw_headline(figures, root / IMAGES)
    shutil.copy(large_cluster_chart, root / IMAGES)
    replace_blocks(root / PAGE, blocks)
    replace_blocks(root / README, {"headline": "\n\n".join(summary)})


def figures_of(report, labels):
    """Yields Tenure's and etcd's figure for each row in `labels`, under the row's new label."""
    texts = {(row, heading): text for row, heading, text in cells(report)}
    for row, label in labels.items():
        yield label, [float(texts[row, system].replace(",", "")) for system in SYSTEMS]


def replace_blocks(path, blocks):
    def replace(match):
        name = match[1]
        return f"<!-- {name} -->\n\n{blocks[name]}\n\n<!-- /{name} -->"

    path.write_text(BLOCK.sub(replace, path.read_text()))


def draw_headline(figures, directory):
    # Importing matplotlib at the top would delay every benchmark, and the list of them.
    from bench import chart

    advantages = {
        re.sub(", (µs|ms|MiB)$", "", row): headline.advantage(row, *pair)
        for row, pair in figures.items()
    }
    for name, theme in chart.THEMES.items():
        chart.draw_advantages(advantages, theme, directory / f"headline-{name}.svg")
