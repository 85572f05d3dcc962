"""`follower.py SERVERS` acquires a lock with kazoo.

While it holds the lock, it prints the data of /config that its watch has last reported.
"""

import sys
import threading

from kazoo.client import KazooClient, KazooState

client = KazooClient(sys.argv[1], timeout=6, connection_retry={"max_tries": -1, "max_delay": 1})
lost, seen = threading.Event(), []
client.add_listener(lambda state: lost.set() if state == KazooState.LOST else None)
client.start()
client.DataWatch("/config", lambda data, _: seen.append(data.decode()))
while True:
    try:
        lost.clear()
        client.Lock("/kazoo-lock").acquire()
        while not lost.wait(0.2):
            print("sees", seen[-1], flush=True)
    except Exception as error:
        print(repr(error), flush=True)
        threading.Event().wait(0.2)
