"""Checks how three servers that cannot commit treat clients with short session timeouts.

First all disks stall, and then the quorum is lost.

Usage: outage.py SERVERS PIDS STALL_FILE
"""

import os
import select
import signal
import socket
import sys
import time
from pathlib import Path

from kazoo.client import KazooClient
from wire import *

servers, pids, stall = sys.argv[1].split(","), [int(pid) for pid in sys.argv[2].split(",")], Path(sys.argv[3])
TIMEOUT_S = 5


def word(server, text):
    with socket.create_connection(server.split(":"), timeout=30) as connection:
        connection.sendall(text)
        return connection.makefile().read()


changes, clients = [], [KazooClient(server, timeout=TIMEOUT_S) for server in servers]
for number, client in enumerate(clients):
    client.start(60)
    client.create(f"/held{number}", ephemeral=True)
    client.add_listener(changes.append)
writer = Session(servers[0])
stall.touch()
writer.send((SET_DATA, "/held0", b"", -1))
time.sleep(9)
assert not select.select([writer.socket], [], [], 0)[0] or not writer.input.peek(1), "the disks have not stalled"
assert not changes, f"the clients have noticed the stall: {changes}"
assert all(client.exists_async("/zookeeper").get(timeout=TIMEOUT_S) for client in clients)
stall.unlink()
for number, client in enumerate(clients):
    assert client.exists(f"/held{number}").ephemeralOwner == client.client_id[0] and not changes
    client.remove_listener(changes.append)
    client.stop()
print("ok: clients stay connected, and can read, while all disks stall")

# Connect to a follower without a quorum: first before it has noticed the loss (its peers are
# stopped), then after (they are killed). Both times it must close the connection before the
# socket's timeout.
follower = next(place for place, server in enumerate(servers) if "Mode: follower" in word(server, b"srvr"))
for number in (signal.SIGSTOP, signal.SIGKILL):
    for pid in pids[:follower] + pids[follower + 1 :]:
        os.kill(pid, number)
    # Skip the first case with ZooKeeper, which waits for a frozen leader until syncLimit.
    if number == signal.SIGKILL or "tenure" in word(servers[follower], b"envi"):
        try:
            Session(servers[follower], TIMEOUT_S * 1000, wait_s=TIMEOUT_S)
            sys.exit("FAILED: a session without a quorum")
        except ConnectionError:
            pass
print("ok: a server without a quorum closes a handshake within its session timeout")
