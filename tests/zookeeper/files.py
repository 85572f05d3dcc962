"""The client side of the tests that import unusual ZooKeeper files.

Usage: files.py fill|owners|login SERVER
"""

import sys
import time

from wire import *

session = Session(sys.argv[2])


def fill():
    """Creates the test znodes, using only features that ZooKeeper 3.4 has."""
    session.call(AUTH, 0, "digest", "u:p")
    session.call(CREATE, "/grüße-€", b"text", OPEN, 0)
    session.call(CREATE, "/secret", b"data", [(31, "auth", "")], 0)
    for timeout_ms in 6000, 40000:
        Session(sys.argv[2], timeout_ms).call(CREATE, f"/owned-{timeout_ms}", b"", OPEN, 1)


def owners():
    """Waits until the short session's ephemeral znode expires; the long session's must remain."""
    exists = lambda path: session.exchange((EXISTS, path, False))[-1][2] == 0
    while exists("/owned-6000"):
        time.sleep(0.1)
    assert exists("/owned-40000")


def login():
    assert session.exchange((GET_DATA, "/secret", False))[-1][2] == -102
    session.call(AUTH, 0, "digest", "u:p")
    assert session.call(GET_DATA, "/secret", False)[0] == b"data"
    assert session.call(GET_DATA, "/grüße-€", False)[0] == b"text"


{"fill": fill, "owners": owners, "login": login}[sys.argv[1]]()
