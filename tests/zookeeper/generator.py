"""Random requests for the comparison with ZooKeeper, including invalid ones."""

import random

from tests.zookeeper import wire
from tests.zookeeper.tools import DIGEST_ID

# A value that is repeated in one of these lists is drawn more often.
NAMES = ["", "/a", "/a", "/a", "/b", "/b", "/ab", "/a/x", "/a/x", "/a/y", "/b/x", "/a/x/z"]
NAMES += ["/a/0000000001", "/é ..."]
INVALID_NAMES = ["/a/", "/a/.", "/a/..", "//a", "/a//x", "/none/..", "/a\x01", "/a\ue000"]
IDS = [("world", "anyone")] * 3 + [("digest", DIGEST_ID), ("auth", "")]
IDS += [("ip", "127.0.0.1"), ("ip", "127.0.0.0/8"), ("ip", "10.0.0.0/8")]
INVALID_IDS = [
    ("world", "all"),
    ("digest", "u"),
    ("digest", "a:b:c"),
    ("ip", "host"),
    ("sasl", "u"),
    ("other", "x"),
]
MODES = [wire.PERSISTENT] * 4 + [wire.EPHEMERAL] * 2
MODES += [wire.SEQUENTIAL, wire.EPHEMERAL_SEQUENTIAL, wire.CONTAINER]
INVALID_MODE = 7


class Generator(random.Random):
    """A seeded generator of requests for the subtree `root`.

    `zxids` lists the zxids of the writes so far. Their values differ between the servers, but their
    number does not, so both servers get equivalent requests.
    """

    def __init__(self, seed):
        super().__init__(seed)
        self.root = f"/p{seed}"
        self.zxids = [0]

    def request(self):
        removals = [wire.CHECK_WATCHES, wire.REMOVE_WATCHES]
        reads = [wire.EXISTS, wire.GET_DATA, wire.GET_CHILDREN, wire.GET_CHILDREN2]
        other_reads = [wire.GET_ACL, wire.GET_ACL, wire.COUNT, wire.SYNC]
        return self.one_of(
            (22, self.write),
            (6, self.multi),
            (16, lambda: self.read(reads)),
            (1, self.multi_read),
            (4, lambda: (self.choice(other_reads), self.path())),
            (1, lambda: (wire.GET_EPHEMERALS, self.choice([self.root + "/a", "/", "", None]))),
            (2, lambda: (wire.ADD_WATCH, self.root + self.choice(NAMES), self.choice([0, 1]))),
            (3, lambda: (self.choice(removals), self.path(), self.randint(1, 5))),
            (1, lambda: self.set_watches(wire.SET_WATCHES, kinds=3)),
            (1, lambda: self.set_watches(wire.SET_WATCHES2, kinds=5)),
            (1, lambda: (self.choice([wire.PING, wire.WHO_AM_I]),)),
        )

    def write(self, is_in_multi=False):
        data = self.choice([None, b"", b"x", self.randbytes(9)])
        modes = MODES if is_in_multi else [*MODES, INVALID_MODE]
        ttl_modes = [wire.WITH_TTL, wire.SEQUENTIAL_WITH_TTL]

        def create(opcode, *rest):
            return (opcode, self.path(), data, self.acl(), *rest)

        return self.one_of(
            (8, lambda: create(self.choice([wire.CREATE, wire.CREATE2]), self.choice(modes))),
            (1, lambda: create(wire.CREATE_CONTAINER, wire.CONTAINER)),
            (1, lambda: create(wire.CREATE_TTL, self.choice(ttl_modes), self.ttl())),
            (5, lambda: (wire.DELETE, self.path(), self.version())),
            (5, lambda: (wire.SET_DATA, self.path(), data, self.version())),
            (2, self.check if is_in_multi else self.set_acl),
        )

    def check(self):
        return (wire.CHECK, self.path(), self.version())

    def set_acl(self):
        return (wire.SET_ACL, self.path(), self.acl(), self.version())

    def multi(self):
        count = self.choice([0, 1, 2, 2, 3])
        return wire.multi(wire.MULTI, [self.write(is_in_multi=True) for _ in range(count)])

    def read(self, opcodes):
        """Returns a read, which usually sets a watch."""
        return (self.choice(opcodes), self.path(), self.random() < 0.7)

    def multi_read(self):
        reads = [self.read([wire.GET_DATA, wire.GET_CHILDREN]) for _ in range(self.randrange(4))]
        return wire.multi(wire.MULTI_READ, reads)

    def set_watches(self, opcode, kinds):
        since = self.zxids[-self.randint(1, min(len(self.zxids), 8))]
        return (opcode, wire.Long(since), *[self.paths() for _ in range(kinds)])

    def path(self):
        if self.random() < 0.05:
            return self.choice([self.root + name for name in INVALID_NAMES] + ["a", "a/b"])
        return self.root + self.choice(NAMES)

    def paths(self):
        return sorted({self.root + name for name in self.choices(NAMES, k=self.randrange(3))})

    def acl(self):
        if self.random() < 0.8:
            return wire.OPEN
        return [self.acl_entry() for _ in range(self.choice([0, 1, 1, 2, 3]))]

    def acl_entry(self):
        permissions = self.choice([wire.ALL, wire.ALL, 1, 17, 30, 0, self.randrange(32)])
        return (permissions, *self.choice(IDS if self.random() < 0.9 else INVALID_IDS))

    def version(self):
        return self.choice([-1, -1, -1, 0, 0, 1, 2, -2])

    def ttl(self):
        return wire.Long(self.choice([3_600_000, 3_600_000, 0, 1 << 40]))

    def one_of(self, *choices):
        """Calls one of several functions, each given after its weight."""
        weights, functions = zip(*choices, strict=True)
        return self.choices(functions, weights)[0]()
