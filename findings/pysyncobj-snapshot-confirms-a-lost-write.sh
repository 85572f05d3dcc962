#!/usr/bin/env bash
# The Raft library PySyncObj 0.3.17, over its own TCP transport.
#
# A follower adopts the leader's commit index from each chunk of a snapshot, although its log has
# not been compared with the leader's. A deposed leader therefore applies its own uncommitted
# entries during the transfer, and reports SUCCESS for them. The snapshot then overwrites them.
#
# Seen: "put x: SUCCESS", and then "nodes with x: 0". Without a snapshot, x is DISCARDED.
#
# Needs python3 with venv. Everything is installed in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
python3 -m venv "$work"
"$work/bin/pip" install --quiet --disable-pip-version-check pysyncobj==0.3.17

cd "$work"
seen=$(bin/python - <<'PYTHON'
import os
import time
from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, replicated

ADDRESSES = {'a': '127.0.0.1:24713', 'b': '127.0.0.1:24712', 'c': '127.0.0.1:24711'}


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


a, b, c = Store('a', timeout=0.5), Store('b'), Store('c')
a.put('first', 1)
run([a, b, c], lambda: b.values and c.values)

# The leader appends x while its followers are down.
b.destroy()
c.destroy()
a.put('x', 1, callback=report)
run([a], lambda: not any(map(a.isNodeConnected, a.otherNodes)))

# While it is paused, they elect another leader, which takes a snapshot of many chunks.
b, c = Store('b', timeout=0.5), Store('c')
for key in range(100):
    b.put(key, os.urandom(10_000))
run([b, c], lambda: 99 in c.values)
b.forceLogCompaction()
run([b, c], lambda: b.getStatus()['log_len'] == 2)

run([a, b, c], lambda: 99 in a.values)
print('nodes with x:', sum('x' in node.values for node in (a, b, c)))
PYTHON
)
echo "$seen"
[[ $seen == $'put x: SUCCESS\nnodes with x: 0' ]]
