"""A network whose links have a delay, a bandwidth, a maximum packet size and loss. Needs Go."""

import contextlib
import itertools
import os
import re
import subprocess
import time
from pathlib import Path
from types import SimpleNamespace

from tests.harness import programs
from tests.networks.network import HUB, Network, ip

CONGESTION_CONTROL = os.environ.get("CONGESTION_CONTROL", "cubic")


class RoutedNetwork(Network):
    """A network in which all packets between members pass through the program in `router`."""

    def __init__(self, sandbox, system, kbit_per_s=100_000, size=3):
        router = programs.go("tests", "./networks/router")
        self._clients = programs.go("tests", "./networks/clients")
        self._kbit_per_s = kbit_per_s
        super().__init__(sandbox, system, size)

        ip("tuntap add wan mode tun")
        self._router = sandbox.start("router", router, "wan", stdin=subprocess.PIPE, bufsize=0)
        sandbox.enter_context(self._router.popen.stdin)
        ip("link set wan up", "rule add iif hub table 9", "route add default dev wan table 9")
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        for setting in Path("/proc/sys/net/ipv4/conf").glob("*/rp_filter"):
            setting.write_text("0")
        for source, target in itertools.permutations(self.members, 2):
            source.ip(f"route add {target.ipv4} via {HUB} congctl {CONGESTION_CONTROL}")
            self.one_way(source, target)

    def one_way(self, source, target, delay_ms=10, kbit_per_s=None, mtu=1500, loss_percent=0):
        """Sets one direction of a link. Packets larger than `mtu` are dropped without notice."""
        kbit_per_s = kbit_per_s or self._kbit_per_s
        fields = [source.number, target.number, delay_ms, kbit_per_s, mtu, loss_percent]
        self._router.popen.stdin.write(" ".join(map(str, fields)).encode() + b"\n")

    def both_ways(self, first, second, **settings):
        self.one_way(first, second, **settings)
        self.one_way(second, first, **settings)

    def elect(self):
        """Starts the members, and returns the leader and the two followers."""
        # Leader placement would respect an operator's choice, so the elected leader is kept.
        self.start()
        time.sleep(3)
        index = self.members.index(self.leader())
        return self.members[index:] + self.members[:index]

    @contextlib.contextmanager
    def measuring(self, members, *flags):
        """Runs the program in `clients` against `members`, and waits for it after the block.

        The yielded object then has the program's results, and the number of new `terms`.
        """
        figures = SimpleNamespace()
        term = self.term()
        addresses = [member.address for member in members]
        clients = self.sandbox.start("clients", self._clients, *flags, *addresses)
        yield figures
        for name, value in re.findall(r"(\w+)=(\d+)", clients.finish(300)):
            setattr(figures, name, int(value))
        figures.terms = self.term() - term
        print(f"{self.system}: {vars(figures)}")

    def measure(self, members, *flags):
        """Does the same without a block, and returns the results."""
        with self.measuring(members, *flags) as figures:
            return figures
