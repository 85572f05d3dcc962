"""Rounds in rotating order, their medians and ratios, and Markdown tables."""

import contextlib
import math
import re
import statistics
import sys

from tests.harness.sandbox import Sandbox

MIB = 1 << 20


def positive(text):
    """Parses an option that is a positive integer."""
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def add_rounds(parser, rounds=3, seconds=None):
    """Declares the option `--rounds`, and `--seconds` if it has a default."""
    parser.add_argument("--rounds", type=positive, default=rounds, help="number of rounds")
    if seconds:
        parser.add_argument("--seconds", type=positive, default=seconds, help="duration of a load")


class Results:
    """The measurements of a run. `values[figure][system]` has one value for each round."""

    def __init__(self):
        self.values = {}

    def add(self, system, figures):
        """Records and logs `figures`, which is a dictionary or yields pairs of name and value."""
        for figure, value in dict(figures).items():
            print(f"{system}: {figure}: {cell(value)}", file=sys.stderr)
            self.values.setdefault(figure, {}).setdefault(system, []).append(value)

    def median(self, figure, system):
        """Returns the median of the rounds, or None if the figure was not measured."""
        return _median(self.values.get(figure, {}).get(system))

    def medians(self, figure, systems):
        return [self.median(figure, system) for system in systems]

    def ratios(self, figure, system="Tenure", baseline="etcd"):
        """Returns the ratio of two systems in each round that has one."""
        values = self.values.get(figure, {})
        pairs = zip(values.get(system, []), values.get(baseline, []), strict=False)
        return [own / other for own, other in pairs if other]

    def ratio(self, figure, system="Tenure", baseline="etcd"):
        """Returns the median of the rounds' ratios, which cancels drift in the machine's speed."""
        return _median(self.ratios(figure, system, baseline))

    def table(self, systems, baseline=None, heading=""):
        """Formats all medians, and the ratios of the first system to `baseline`."""
        rows = []
        for figure in self.values:
            ratio = [self.ratio(figure, systems[0], baseline)] if baseline else []
            rows.append([figure, *self.medians(figure, systems), *ratio])
        return table([heading, *systems, *(["ratio"] if baseline else [])], rows)


def _median(values):
    return statistics.median(values) if values else None


def rotated(systems, round_number):
    """Returns the order of the systems in a round, so that none always runs first."""
    first = round_number % len(systems)
    return [*systems[first:], *systems[:first]]


def run_rounds(rounds, systems, *measurements):
    """Calls each `measure(sandbox, system)` for each system and round, and returns the `Results`.

    Each call gets a new sandbox, and returns figures for `Results.add`.
    """
    results = Results()
    for number in range(rounds):
        for measure in measurements:
            for system in rotated(systems, number):
                with Sandbox() as sandbox, logs_on_failure(sandbox):
                    results.add(system, measure(sandbox, system))
    return results


@contextlib.contextmanager
def logs_on_failure(sandbox):
    """Prints the end of each log if the block fails, before the sandbox deletes the logs."""
    try:
        yield
    except Exception:
        for name, tail in sandbox.log_tails().items():
            print(f"---- {name}\n{tail}", file=sys.stderr)
        raise


def parse_figures(text, names):
    """Returns the numbers that a program has printed, by their names."""
    return dict(zip(names, map(float, text.split()), strict=True))


def cell(value):
    """Formats a value for a table. A fraction keeps two or three significant digits."""
    if value is None:
        return "-"
    if isinstance(value, str):
        return value
    if abs(value) >= 100 or value == int(value):
        return f"{value:,.0f}"
    digits = 3 if abs(value) >= 1 else 2
    return f"{value:.{digits - 1 - math.floor(math.log10(abs(value)))}f}"


def bold(value):
    return f"**{cell(value)}**"


def spread(values):
    return f"{cell(min(values))} to {cell(max(values))}"


def table(headings, rows, labels=1):
    """Formats a Markdown table. The first `labels` columns are text, and the others figures."""
    lines = ["| " + " | ".join(map(cell, row)) + " |" for row in [headings, *rows]]
    lines.insert(1, "|" + "---|" * labels + "---:|" * (len(headings) - labels))
    return "\n".join(lines)


def cells(report):
    """Yields the row's label, the column's heading and the text of each cell of each table."""
    for markdown in re.findall(r"(?:^\|.*\n?)+", report, re.MULTILINE):
        lines = [line.split("|")[1:-1] for line in markdown.splitlines()]
        headings, _, *rows = [[text.strip(" *") for text in line] for line in lines]
        # A row with only a label is the heading of a group.
        for row in filter(lambda row: any(row[1:]), rows):
            for heading, text in zip(headings, row, strict=True):
                yield row[0], heading, text
