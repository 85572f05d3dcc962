#!/usr/bin/env bash
# The Raft library PySyncObj 0.3.17, over its own TCP transport.
#
# Log compaction writes the snapshot in one tick, and trims the journal in a later one. A node that
# is stopped in between, even cleanly, finds at its next start that the journal does not begin at
# the snapshot. It then clears the journal, including the later entries that it has acknowledged.
#
# Seen: "put x: SUCCESS", and then "nodes with x: 0". Without the compaction, all three have x.
#
# Needs python3 with venv. Everything is installed in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
python3 -m venv "$work"
"$work/bin/pip" install --quiet --disable-pip-version-check pysyncobj==0.3.17

cd "$work"
seen=$(bin/python - <<'PYTHON'
import time
from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, replicated

ADDRESSES = {'a': '127.0.0.1:24723', 'b': '127.0.0.1:24722', 'c': '127.0.0.1:24721'}


class Store(SyncObj):
    def __init__(self, name, timeout=60):
        conf = SyncObjConf(
            autoTick=False, useFork=False, journalFile=f'{name}.journal', fullDumpFile=f'{name}.dump',
            raftMinTimeout=timeout, raftMaxTimeout=timeout + 1, connectionTimeout=90, connectionRetryTime=0.1)
        super().__init__(ADDRESSES[name], [ADDRESSES[peer] for peer in ADDRESSES if peer != name], conf)
        self.values = {}

    @replicated
    def put(self, key, value):
        self.values[key] = value


def run(nodes, until):
    deadline = time.monotonic() + 30
    while not until():
        assert time.monotonic() < deadline
        for node in nodes:
            node.doTick(0.005)


def report(_, reason):
    print('put x:', 'SUCCESS' if reason == FAIL_REASON.SUCCESS else reason)


a, b = Store('a', timeout=0.5), Store('b')
a.put('first', 1)
run([a, b], lambda: b.values)

# x is committed on a and b. b stops one tick after it has begun to compact the entries before x.
length = b.getStatus()['log_len']
a.put('x', 1, callback=report)
run([a, b], lambda: b.getStatus()['log_len'] > length)
b.forceLogCompaction()
b.doTick()
run([a], lambda: 'x' in a.values)
a.destroy()
b.destroy()

b, c = Store('b', timeout=0.5), Store('c')
b.put('last', 1)
run([b, c], lambda: 'last' in c.values)
a = Store('a')
run([a, b, c], lambda: 'last' in a.values)
print('nodes with x:', sum('x' in node.values for node in (a, b, c)))
PYTHON
)
echo "$seen"
[[ $seen == $'put x: SUCCESS\nnodes with x: 0' ]]
