"""The cells of the map, and the parameters of their faults.

The grid is a union of products, so that no fault is left out for its result. A slow state machine
is not in it, because nothing slows down only that part of a real process, and equally in both
systems. The whole-server simulator can.
"""

import itertools
from dataclasses import dataclass

from tests.fault_map.operations import OPERATIONS

FOREVER_MS = 3_600_000
# The time for which a process with a CPU fault runs between two stops.
CPU_SLICE_MS = 100

# The amount of each kind of fault, by severity.
AMOUNTS = {
    # The delay before each fsync and fdatasync, in ms.
    "disk": {"mild": 300, "severe": 1100, "extreme": 2500, "standstill": FOREVER_MS},
    # The ms for which the process is stopped, between two slices.
    "cpu": {"mild": 100, "severe": 900, "standstill": FOREVER_MS},
    # The other kinds affect only the links between members. This is the delay each way, in ms.
    "delay": {"mild": 80, "severe": 400, "standstill": 2000},
    # In kbit/s. The puts alone need about 300 on each link of the leader.
    "bandwidth": {"mild": 1000, "severe": 100, "standstill": 10},
    # In percent of the packets.
    "loss": {"mild": 5, "severe": 30, "standstill": 100},
    # The size in bytes above which packets are dropped without notice. Any such limit stops the
    # puts, so the mild fault differs by affecting only the packets to the target.
    "mtu": {"mild": 1400, "severe": 576, "standstill": 100},
}

# The seconds with and without the fault, alternately.
TIMINGS = {"moment": (5,), "lasting": (20,), "recurring": (4, 4, 4, 4, 4)}
WARM_UP_SECONDS = 4
RECOVERY_SECONDS = 8


@dataclass(frozen=True)
class Weakness:
    """A condition beside the fault."""

    description: str = ""
    # The bandwidth from each of the first leader's followers to each peer, during the whole run.
    uplink_kbit_per_s: int | None = None
    # Whether the only puts are five of 16 kB a second, at the first leader.
    bulk_writer: bool = False
    # Whether a client puts 1 MB when the fault begins.
    large_put: bool = False
    # The time for which the targets' clients are cut off when the fault ends.
    client_cut_seconds: int = 0
    # The factor by which the fault lasts longer than its timing says.
    stretch: int = 1


WEAKNESSES = {
    None: Weakness(),
    "thin": Weakness("the followers send at 200 kbit/s", uplink_kbit_per_s=200),
    # Placement needs time to move leadership, and then to move it back.
    "thin-bulk": Weakness(
        "the followers send at 400 kbit/s; 80 kB/s of puts at the leader; 40 s",
        uplink_kbit_per_s=400,
        bulk_writer=True,
        stretch=2,
    ),
    "large-put": Weakness("one put of 1 MB", large_put=True),
    # The cut outlasts the sessions, so their locks pass to the rivals.
    "cut-clients": Weakness("then the member's clients are cut off", client_cut_seconds=12),
}


@dataclass(frozen=True)
class Cell:
    size: int
    kind: str
    severity: str
    # "leader", "follower", "followers", "all", or the "link" between the leader and a follower, as
    # of the fault's start. A fault of the links affects both directions of each link of its target.
    # For "followers", that would be the same as "all", so it affects only what they send.
    target: str
    timing: str
    weakness: str | None = None
    operation: str | None = None

    @property
    def name(self):
        if (self.kind, self.severity) == NO_FAULT:
            return f"{self.size}/none/{self.operation}"
        parts = [self.size, self.kind, self.severity, self.target, self.timing, self.weakness]
        return "/".join(str(part) for part in [*parts, self.operation] if part)

    @property
    def amount(self):
        return AMOUNTS[self.kind][self.severity]


# The pairs of kind and severity.
FAULTS = [(kind, severity) for kind in AMOUNTS for severity in AMOUNTS[kind]]
NO_FAULT = ("none", "mild")


def _faults(kinds=AMOUNTS, severity=None):
    return [it for it in FAULTS if it[0] in kinds and severity in (None, it[1])]


def _product(size, faults, targets, timing, weakness=None):
    pairs = itertools.product(faults, targets)
    return [Cell(size, *fault, target, timing, weakness) for fault, target in pairs]


_MEMBERS = ("leader", "follower", "followers", "all")
_LOCAL = ("disk", "cpu")
_STANDSTILLS = _faults(severity="standstill")

CELLS = [
    *_product(3, FAULTS, _MEMBERS, "lasting"),
    *_product(3, _STANDSTILLS, _MEMBERS, "moment"),
    *_product(3, _STANDSTILLS, ("leader", "follower", "all"), "recurring"),
    *_product(3, _faults(["loss"]), ["link"], "lasting"),
    *_product(1, _faults(_LOCAL), ["leader"], "lasting"),
    *_product(1, _faults(_LOCAL, "standstill"), ["leader"], "moment"),
    *_product(5, _STANDSTILLS, ("leader", "follower"), "lasting"),
    *_product(3, FAULTS, ["leader"], "lasting", "thin"),
    # With the link cut, a relay would overload the healthy follower's thin uplink.
    *_product(3, _faults(["loss"]), ["link"], "lasting", "thin"),
    Cell(3, "delay", "mild", "leader", "lasting", "thin-bulk"),
    Cell(3, "bandwidth", "mild", "all", "lasting", "large-put"),
    Cell(3, "disk", "extreme", "follower", "lasting", "cut-clients"),
    *(
        Cell(3, *fault, "follower", "lasting", operation=operation)
        for operation in OPERATIONS
        for fault in [NO_FAULT, *_STANDSTILLS]
    ),
]
