"""The charts of the benchmarks: ratios, the growth of request shapes, and a steady state."""

import math
from typing import NamedTuple

import matplotlib
from matplotlib.figure import Figure


class Theme(NamedTuple):
    text: str
    grid: str
    tenure: str
    etcd: str


THEMES = {
    "light": Theme(text="#1f2328", grid="#e1e6eb", tenure="#0a58ca", etcd="#b45309"),
    "dark": Theme(text="#e6edf3", grid="#2a313c", tenure="#58a6ff", etcd="#f0a04b"),
}
GROWTH_COLUMNS = 5


def draw_advantages(advantages, theme, path):
    """Draws a bar for each name in `advantages`. A factor above 1 means that Tenure is better."""
    # The fixed salt and the missing date make the file depend only on the figures.
    style = {"svg.hashsalt": "tenure", "font.size": 10, "text.color": theme.text}
    with matplotlib.rc_context(style):
        figure = Figure(figsize=(8.4, 0.7 + 0.26 * len(advantages)), layout="constrained")
        axes = figure.subplots()
        exponents = [math.log10(factor) for factor in advantages.values()]
        colors = [theme.tenure if it > 0 else theme.etcd for it in exponents]
        bars = axes.barh(list(advantages), exponents, height=0.62, color=colors, zorder=2)
        axes.bar_label(bars, [factor_label(it) for it in exponents], padding=4)
        draw_axes(axes, theme, min(*exponents, -1) - 0.45, max(*exponents, 1) + 0.45)
        figure.savefig(path, transparent=True, metadata={"Date": None})


def factor_label(exponent):
    factor = 10 ** abs(exponent)
    return f"{factor:.1f}×" if factor < 10 else f"{factor:.0f}×"


def draw_axes(axes, theme, left, right):
    ticks = range(math.ceil(left), math.floor(right) + 1)
    axes.set_xticks(ticks, [f"{10 ** abs(it)}×" if it else "equal" for it in ticks])
    axes.set_xlim(left, right)
    axes.set_xlabel("ratio, on a logarithmic scale", color=theme.text, size=9)
    axes.invert_yaxis()
    axes.tick_params(length=0, labelcolor=theme.text)
    axes.spines[:].set_visible(False)
    axes.grid(axis="x", color=theme.grid)
    axes.axvline(0, color=theme.text, linewidth=0.8, zorder=3)
    heading = {"transform": axes.get_xaxis_transform(), "weight": "bold", "va": "bottom"}
    axes.text(-0.06, 1.01, "← etcd is better", color=theme.etcd, ha="right", **heading)
    axes.text(0.06, 1.01, "Tenure is better →", color=theme.tenure, **heading)


def draw_growth(times, path):
    """Draws a small plot for each name. `times[name][size]` has Tenure's and its peer's time."""
    theme = THEMES["light"]
    rows = math.ceil(len(times) / GROWTH_COLUMNS)
    figure = Figure(figsize=(2.4 * GROWTH_COLUMNS, 0.4 + 1.6 * rows), layout="constrained")
    for number, (name, by_size) in enumerate(times.items(), start=1):
        axes = figure.add_subplot(rows, GROWTH_COLUMNS, number)
        axes.set_prop_cycle(color=[theme.tenure, theme.etcd])
        lines = axes.plot(list(by_size), list(by_size.values()), marker="o")
        axes.set(title=name, xticks=list(by_size), xlim=(0, None), ylim=(0, None))
        axes.spines[["top", "right"]].set_visible(False)
    figure.suptitle("CPU time in ms, at N/4 and N")
    figure.legend(lines, ["Tenure", "its peer"], loc="outside upper right", ncols=2)
    figure.savefig(path)


def draw_steady_state(samples, path):
    """Draws latency and memory over time. `samples[system]` is a list of figures by name."""
    theme = THEMES["light"]
    colors = {"Tenure": theme.tenure, "etcd": theme.etcd}
    plots = [
        ("latency of a write, ms", "log", {"slowest": ":", "p99": "-", "median": "--"}),
        ("memory of a member, MiB", "linear", {"resident": "-", "anonymous": "--"}),
    ]
    with matplotlib.rc_context({"svg.hashsalt": "tenure", "svg.fonttype": "none"}):
        figure = Figure(figsize=(8.4, 6), layout="constrained")
        for axes, (label, scale, lines) in zip(figure.subplots(2, sharex=True), plots, strict=True):
            for system, rows in samples.items():
                minutes = [row["seconds"] / 60 for row in rows]
                for name, dashes in lines.items():
                    style = {"color": colors[system], "linewidth": 1, "label": f"{system}, {name}"}
                    axes.plot(minutes, [row[name] for row in rows], dashes, **style)
            axes.set(ylabel=label, yscale=scale)
            axes.grid(axis="y", color=theme.grid)
            axes.spines[["top", "right"]].set_visible(False)
            axes.legend(loc="center left", bbox_to_anchor=(1, 0.5), frameon=False)
        axes.set(xlabel="minutes", ylim=(0, None))
        figure.savefig(path, metadata={"Date": None})
