"""Checks the parts of the four-letter words' responses that monitoring tools parse.

Usage: words.py SERVER [ready]

With `ready`, it stops after `mntr`, which shows whether a leader has both followers.
"""

import re
import socket
import sys

from wire import *

server = sys.argv[1]


def word(text):
    with socket.create_connection(server.split(":"), timeout=30) as connection:
        connection.sendall(text.encode())
        return connection.makefile().read()


def expect(name, pattern):
    assert re.search(pattern, text := word(name), re.M), f"no {pattern} in the response to {name}:\n{text}"


values = dict(line.split("\t") for line in word("mntr").splitlines())
assert 0 < int(values["zk_open_file_descriptor_count"]) < int(values["zk_max_file_descriptor_count"])
assert values["zk_peer_state"] == {"leader": "leading", "follower": "following"}[values["zk_server_state"]] + " - broadcast"
assert values["zk_quorum_size"] == "3" and int(values["zk_looking_count"]) > 0 and int(values["zk_cnt_election_time"]) > 0
assert ("zk_leader_uptime" in values) == (values["zk_server_state"] == "leader")
if values["zk_server_state"] == "leader":
    assert 0 < int(values["zk_leader_uptime"]) < 600_000
    assert [values[f"zk_{key}"] for key in ("learners", "synced_followers", "pending_syncs")] == ["2", "2", "0"], values
    # ZooKeeper dropped `zk_followers` in 3.6; Tenure reports it.
    assert values.get("zk_followers") == ("2" if "tenure" in values["zk_version"] else None)
if sys.argv[2:]:
    sys.exit()

session = Session(server, 30_000)
session.call(CREATE, "/held", b"", OPEN, 1)
session.call(EXISTS, "/zookeeper", True)
session.call(GET_DATA, "/held", True)
name, port = hex(session.id), session.socket.getsockname()[1]
expect("wchs", r"\A1 connections watching 2 paths\nTotal watches:2$")
expect("dump", rf"^Sessions with Ephemerals \(\d\):\n(.*\n)*{name}:\n\t/held$")
expect("dump", rf"\ASessionTracker dump:\n(.*\n)*\s*{name}\b(.*\n)*ephemeral nodes dump:$")
expect(
    "cons",
    rf"^ /127.0.0.1:{port}\[1\]\(queued=0,recved=\d,sent=\d,sid={name},lop=GETD,est=\d{{13}},to=30000,lcxid=0x3,lzxid=0x[0-9a-f]+,"
    r"lresp=\d+,llat=\d+,minlat=\d+,avglat=\d+,maxlat=\d+\)$",
)
# The last response had a header, empty data and a Stat.
expect("mntr", r"^zk_last_client_response_size\t88$")
for key in "cnt_readlatency", "cnt_updatelatency", "cnt_fsynctime", "response_bytes":
    expect("mntr", rf"^zk_{key}\t[1-9]")
session.call(CLOSE)
