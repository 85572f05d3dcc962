"""`session.py PORT [SESSION]` opens or resumes a ZooKeeper session, and prints its id and password."""

import socket
import struct
import sys

port, *known = sys.argv[1:]
session = bytes.fromhex(known[0]) if known else struct.pack(">qi16x", 0, 16)
request = struct.pack(">iqi", 0, 0, 40_000) + session
with socket.create_connection(("127.0.0.1", int(port)), timeout=30) as connection:
    connection.sendall(struct.pack(">i", len(request)) + request)
    _, _, timeout_ms, session = struct.unpack(">iii28s", connection.makefile("rb").read(40))
if timeout_ms <= 0:
    sys.exit("the session has expired")
print(session.hex())
