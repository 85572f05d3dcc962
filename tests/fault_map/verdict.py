"""The comparison of the two systems in one cell, and the contract for the whole map.

A run is a dictionary of figures, such as `{"all.writes_percent": 98.5, "one.lost_sessions": 1}`.
The first part of a name is the group of clients.
"""

from dataclasses import dataclass

# The figures of sessions. A wait for a lock ends with its session.
SESSIONS = ("lost_sessions", "ended_waits")
WRITES = ("writes_percent", "writes_gap_s")

# The cells in which Tenure may be worse, each with the reason and the figures that it covers.
# Tenure keeps its leader during one large put. etcd usually loses that put, and so has nothing for
# the other writes to wait for. A renewal that is not committed promises 3 s, and on etcd the whole
# TTL, which matters where a response takes seconds.
EXCEPTIONS = {
    "3/bandwidth/severe/all/lasting": ("a round trip outlasts the grace period", SESSIONS),
    "3/bandwidth/severe/leader/lasting": ("a round trip outlasts the grace period", SESSIONS),
    "3/bandwidth/mild/all/lasting/large-put": (
        "writes wait for 8 s behind one put, which etcd does not commit",
        WRITES,
    ),
}

# The largest difference in each figure that does not count.
TOLERANCES = {
    "writes_percent": 10,
    "reads_percent": 10,
    "writes_gap_s": 3,
    "reads_gap_s": 3,
    "lost_sessions": 0,
    "ended_watches": 0,
    "ended_waits": 0,
    "overlap_s": 1,
}

# The runs of each system that a verdict needs. Near a timeout, single runs are so erratic that etcd
# is often worse than itself.
RUNS = {"level": 1, "better": 2, "worse": 4}


@dataclass(frozen=True)
class Difference:
    """A figure in which all runs of one system beat all of the other, with the closest values."""

    figure: str
    tenure: float
    etcd: float

    def __str__(self):
        return f"{self.figure} {self.tenure:g} vs {self.etcd:g}"


@dataclass(frozen=True)
class Comparison:
    losses: list[Difference]
    wins: list[Difference]
    runs: int

    @property
    def verdict(self):
        return "worse" if self.losses else "better" if self.wins else "level"

    @property
    def is_final(self):
        """Whether there are enough runs. A further one can remove a difference, but adds none."""
        return self.runs >= RUNS[self.verdict]


def compare(tenure_runs, etcd_runs):
    """Compares each figure of one system's best run with that of the other's worst."""
    losses, wins = [], []
    for figure in tenure_runs[0]:
        tolerance = TOLERANCES[figure.partition(".")[2]]
        # With this sign, more is worse in each figure.
        sign = -1 if figure.endswith("_percent") else 1
        tenure = sorted(sign * run[figure] for run in tenure_runs)
        etcd = sorted(sign * run[figure] for run in etcd_runs)
        if round(tenure[0] - etcd[-1], 6) > tolerance:
            losses.append(Difference(figure, sign * tenure[0], sign * etcd[-1]))
        if round(etcd[0] - tenure[-1], 6) > tolerance:
            wins.append(Difference(figure, sign * tenure[-1], sign * etcd[0]))
    return Comparison(losses, wins, min(len(tenure_runs), len(etcd_runs)))


def exception_for(cell_name):
    """Returns the reason for which Tenure may be worse in a cell that has an exception."""
    return EXCEPTIONS[cell_name][0]


def mark(cell_name, comparison):
    """Returns the verdict, or "exception", or "failed" for a cell without a comparison."""
    if comparison is None:
        return "failed"
    _, excepted_figures = EXCEPTIONS.get(cell_name, (None, ()))
    is_covered = all(loss.figure.endswith(excepted_figures) for loss in comparison.losses)
    return "exception" if comparison.losses and is_covered else comparison.verdict


def violations(marks, is_whole_map):
    """Returns what breaks the contract, given the mark of each cell by its name."""
    found = [f"{name}: {it}" for name, it in marks.items() if it in ("worse", "failed")]
    better = list(marks.values()).count("better")
    if is_whole_map and 4 * better < len(marks):
        found.append(f"only {better} of {len(marks)} cells are better; a quarter must be")
    return found
