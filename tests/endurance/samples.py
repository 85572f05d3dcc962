"""The measurements of the long run: their collection, their plot, and the test for growth."""

import collections
import contextlib
import json
import os
import statistics
import time

MIB = 1 << 20
# The growth that counts as noise is this share of a value, plus the quantity's own margin.
TOLERANCE = 0.1
MARGINS = {
    "memory, MiB": 4,
    "file descriptors": 10,
    "data directory, MiB": 16,
    "backup and audit log, MiB": 2,
    "median write latency, ms": 3,
    "p99 write latency, ms": 30,
}


def disk_mib(directory):
    blocks = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                blocks += os.stat(os.path.join(parent, name)).st_blocks
    return blocks * 512 / MIB


class Samples:
    """Time series of `(minute, value)`, by quantity and source."""

    def __init__(self):
        self.series = {quantity: collections.defaultdict(list) for quantity in MARGINS}
        self.kills = []
        self._began = time.monotonic()

    def minute(self):
        return (time.monotonic() - self._began) / 60

    def add(self, quantity, source, value):
        self.series[quantity][source].append((self.minute(), value))

    def add_member(self, member):
        process = member.process
        # The process may be killed at any moment.
        with contextlib.suppress(OSError, IndexError):
            self.add("memory, MiB", member.name, process.memory_bytes("RssAnon") / MIB)
            self.add("file descriptors", member.name, len(os.listdir(f"/proc/{process.pid}/fd")))
            self.add("data directory, MiB", member.name, disk_mib(member.data_dir))

    def add_latencies(self, workload):
        latencies = workload.latencies
        workload.latencies = []
        if len(latencies) > 1:
            percentiles = statistics.quantiles(latencies, n=100, method="inclusive")
            self.add("median write latency, ms", workload.name, percentiles[49] * 1000)
            self.add("p99 write latency, ms", workload.name, percentiles[98] * 1000)

    def growth(self, sources):
        """Describes each series of `sources` whose last third lies above its middle third."""
        found = []
        for quantity, series in self.series.items():
            for source in series.keys() & sources:
                values = [value for _, value in series[source]]
                third = len(values) // 3
                before = statistics.median(values[third:-third])
                after = statistics.median(values[-third:])
                if after > before * (1 + TOLERANCE) + MARGINS[quantity]:
                    found.append(f"{quantity} of {source}: from {before:.1f} to {after:.1f}")
        return found

    def save(self, directory):
        """Writes `samples.json` and `long-run.png`."""
        # This import would add a second to the listing of the cases.
        from matplotlib.figure import Figure

        directory.mkdir(parents=True, exist_ok=True)
        (directory / "samples.json").write_text(json.dumps(self.series))
        figure = Figure(figsize=(11, 8), layout="constrained")
        panels = figure.subplots(3, 2, sharex=True).flat
        for panel, (quantity, series) in zip(panels, self.series.items(), strict=True):
            for minute in self.kills:
                panel.axvline(minute, color="0.92", linewidth=0.8)
            for source, points in series.items():
                panel.plot(*zip(*points, strict=True), label=source, linewidth=1)
            panel.set_title(quantity, loc="left")
            panel.set_ylim(bottom=0)
            panel.legend(ncols=3, frameon=False)
        figure.supxlabel("minutes; at each grey line, n2 or n3 is killed")
        figure.savefig(directory / "long-run.png", dpi=100)
