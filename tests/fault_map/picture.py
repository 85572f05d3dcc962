"""The map as an SVG picture: a row for each fault, and a column for each target and timing.

Each mark has its own symbol, so that colour is not needed. The picture has its own background,
because an image cannot know whether the page around it is light or dark.
"""

import itertools
from xml.sax.saxutils import escape

from tests.fault_map import grid
from tests.harness import programs

# The fill of the square, the colour of the symbol, its path around the centre, and the legend.
MARKS = {
    "better": ("#0b6bb5", "#ffffff", "M-5 0h10M0-5v10", "better"),
    "level": ("#e3e7eb", "#6a737d", "M-3-2h6M-3 2h6", "level"),
    "worse": ("#c43c00", "#ffffff", "M-4-4l8 8M4-4l-8 8", "worse"),
    "exception": ("#ffd866", "#1f2328", "M0-5l5 5l-5 5l-5-5z", "worse, for a guarantee"),
    "failed": ("#1f2328", "#ffffff", "M0-5v6M0 4v1", "the run failed"),
}
UNITS = {
    "disk": "{} ms a sync",
    "delay": "{} ms each way",
    "bandwidth": "{} kbit/s",
    "loss": "{} %",
    "mtu": "{} bytes",
}
MUTED = "#59636e"

MARGIN = 20
ROW, COLUMN = 22, 26
KIND_GAP, TIMING_GAP, PANEL_GAP = 8, 10, 26
GRID_LEFT, GRID_TOP = 220, 200
# The weaknesses that are examples with a single cell each. They share a panel.
EXAMPLES = [it for it in grid.WEAKNESSES if sum(c.weakness == it for c in grid.CELLS) == 1]


def draw(marks):
    """Returns the picture, given the marks by cell name. A cell without one is only outlined."""
    rows, bottom = _row_positions()
    columns, right = _column_positions()
    parts = [*_heading(marks), *_row_labels(rows, right), *_column_labels(columns)]
    for cell in grid.CELLS:
        position = columns[_column(cell)], rows[cell.kind, cell.severity]
        parts.append(_square(*position, marks.get(cell.name), cell.name))
    notes = _notes()
    parts += [_text(MARGIN, bottom + 20 + 17 * i, it, fill=MUTED) for i, it in enumerate(notes)]
    width, height = right + MARGIN, bottom + 17 * len(notes) + MARGIN + 4
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" '
            f'viewBox="0 0 {width} {height}" font-family="Helvetica, Arial, sans-serif" '
            'font-size="12" fill="#1f2328" role="img">',
            "<title>The fault map: Tenure compared with etcd</title>",
            f'<rect x="0.5" y="0.5" width="{width - 1}" height="{height - 1}" rx="8" '
            'fill="#ffffff" stroke="#d1d9e0"/>',
            *parts,
            "</svg>\n",
        ]
    )


def _column(cell):
    """Returns the panel's title, the timing and the label of a cell's column."""
    if cell.operation:
        return "3, operations; fault at a follower", cell.timing, cell.operation
    if cell.weakness in EXAMPLES:
        return "3, examples", cell.timing, cell.weakness
    members = "1 member" if cell.size == 1 else f"{cell.size} members"
    return f"{cell.size}, {cell.weakness}" if cell.weakness else members, cell.timing, cell.target


def _row_positions():
    rows, y = {}, GRID_TOP
    for _, faults in itertools.groupby([grid.NO_FAULT, *grid.FAULTS], lambda it: it[0]):
        for fault in faults:
            rows[fault] = y + ROW // 2
            y += ROW
        y += KIND_GAP
    return rows, y


def _column_positions():
    panels = {}
    for column in dict.fromkeys(map(_column, grid.CELLS)):
        panels.setdefault(column[0], {}).setdefault(column[1], []).append(column)
    columns, x = {}, GRID_LEFT
    for timings in panels.values():
        for timing in sorted(timings, key=list(grid.TIMINGS).index):
            # A single column needs room for the name of its timing.
            padding = 10 if len(timings[timing]) == 1 else 0
            for column in timings[timing]:
                columns[column] = x + padding + COLUMN // 2
                x += COLUMN + 2 * padding
            x += TIMING_GAP
        x += PANEL_GAP - TIMING_GAP
    return columns, x - PANEL_GAP


def _heading(marks):
    title = f"What clients see in {len(marks)} cases: Tenure compared with etcd"
    yield _text(MARGIN, 34, f"{title} {programs.REFERENCE_ETCD}", font_size=17, font_weight="bold")
    x = MARGIN
    for mark, (*_, legend) in MARKS.items():
        count = list(marks.values()).count(mark)
        if count or mark != "failed":
            label = f"{count} {legend}"
            yield _square(x + COLUMN // 2, 58, mark, legend)
            yield _text(x + COLUMN + 5, 62, label, font_size=13)
            x += COLUMN + 30 + 7 * len(label)


def _row_labels(rows, right):
    for (kind, severity), y in rows.items():
        if severity == "mild":
            yield _line(MARGIN, right, y - (ROW + KIND_GAP) // 2, "#d1d9e0")
            name = kind.upper() if kind in ("cpu", "mtu") else kind
            yield _text(MARGIN, y + 4, name, font_weight="bold")
        yield _text(GRID_LEFT - 12, y + 4, _amount(kind, severity), text_anchor="end")


def _amount(kind, severity):
    if (kind, severity) == grid.NO_FAULT:
        return ""
    amount = grid.AMOUNTS[kind][severity]
    if amount == grid.FOREVER_MS:
        return "stalled" if kind == "disk" else "paused"
    if kind == "cpu":
        return f"stopped {amount / (amount + grid.CPU_SLICE_MS) * 100:.0f} %"
    return UNITS[kind].format(amount) + (", inbound" if (kind, severity) == ("mtu", "mild") else "")


def _column_labels(columns):
    for depth, y, weight in ((1, 96, "bold"), (2, 114, "normal")):
        for key, group in itertools.groupby(columns, lambda it, depth=depth: it[:depth]):
            xs = [columns[column] for column in group]
            yield _text((xs[0] + xs[-1]) // 2, y, key[-1], text_anchor="middle", font_weight=weight)
            if depth == 2:
                yield _line(xs[0] - COLUMN // 2 + 1, xs[-1] + COLUMN // 2 - 1, y + 5, MUTED)
    for (*_, label), x in columns.items():
        yield _text(0, 0, label, transform=f"translate({x + 4} {GRID_TOP - 9}) rotate(-90)")


def _notes():
    moment, lasting, recurring = grid.TIMINGS.values()
    return [
        f"moment: {moment[0]} s. lasting: {lasting[0]} s. "
        f"recurring: {len(recurring[::2])} times {recurring[0]} s, {recurring[1]} s apart. "
        "link: between the leader and one follower.",
        *(f"{name}: {it.description}." for name, it in grid.WEAKNESSES.items() if name),
    ]


def _square(x, y, mark, title):
    shape = f'x="{1 - COLUMN // 2}" y="{1 - ROW // 2}" width="{COLUMN - 2}" height="{ROW - 2}"'
    if mark:
        fill, colour, path, _ = MARKS[mark]
        content = f'<rect {shape} rx="3" fill="{fill}"/>'
        content += f'<path d="{path}" fill="none" stroke="{colour}" stroke-width="1.8"/>'
    else:
        content = f'<rect {shape} rx="3" fill="none" stroke="#d1d9e0"/>'
    return f'<g transform="translate({x} {y})"><title>{escape(title)}</title>{content}</g>'


def _line(left, right, y, colour):
    return f'<path d="M{left} {y + 0.5}H{right}" stroke="{colour}"/>'


def _text(x, y, text, **attributes):
    listed = "".join(f' {name.replace("_", "-")}="{it}"' for name, it in attributes.items())
    return f'<text x="{x}" y="{y}"{listed}>{escape(text)}</text>'
