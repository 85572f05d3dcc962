"""A minimal ZooKeeper client on a plain socket.

The tests use it to send requests that client libraries would correct or reject.
"""

import socket
import struct
from collections import namedtuple

# Opcodes.
CLOSE = -11
CREATE = 1
DELETE = 2
EXISTS = 3
GET_DATA = 4
SET_DATA = 5
GET_ACL = 6
SET_ACL = 7
GET_CHILDREN = 8
SYNC = 9
PING = 11
GET_CHILDREN2 = 12
CHECK = 13
MULTI = 14
CREATE2 = 15
RECONFIG = 16
CHECK_WATCHES = 17
REMOVE_WATCHES = 18
CREATE_CONTAINER = 19
CREATE_TTL = 21
MULTI_READ = 22
AUTH = 100
SET_WATCHES = 101
SASL = 102
GET_EPHEMERALS = 103
COUNT = 104
SET_WATCHES2 = 105
ADD_WATCH = 106
WHO_AM_I = 107

# The modes of a create.
PERSISTENT = 0
EPHEMERAL = 1
SEQUENTIAL = 2
EPHEMERAL_SEQUENTIAL = 3
CONTAINER = 4
WITH_TTL = 5
SEQUENTIAL_WITH_TTL = 6

# Error codes.
MARSHALLING_ERROR = -5
NO_NODE = -101
AUTH_FAILED = -115
NOT_READ_ONLY = -119
NO_AUTH = -102

# An entry of an ACL has the permissions, a scheme and an id.
ALL = 31
OPEN = [(ALL, "world", "anyone")]
CREATOR_ONLY = [(ALL, "auth", "")]

STAT = "czxid mzxid ctime mtime version cversion aversion owner length children pzxid".split()

# A response or, with the opcode "event", the notification of a watch.
Frame = namedtuple("Frame", "opcode zxid error body")


class Long(int):
    """An integer that is encoded with eight bytes instead of four."""


def encode(*fields):
    """Encodes fields in ZooKeeper's wire format.

    A tuple is a record, a list is a vector prefixed with its count, and None is a null buffer.
    """
    out = b""
    for field in fields:
        if isinstance(field, bool):
            out += bytes([field])
        elif isinstance(field, int):
            out += struct.pack(">q" if isinstance(field, Long) else ">i", field)
        elif field is None:
            out += encode(-1)
        elif isinstance(field, tuple):
            out += encode(*field)
        elif isinstance(field, list):
            out += encode(len(field), *field)
        else:
            data = field.encode() if isinstance(field, str) else field
            out += encode(len(data)) + data
    return out


class Reader:
    def __init__(self, data):
        self.data, self.at = data, 0

    def take(self, layout):
        values = struct.unpack_from(">" + layout, self.data, self.at)
        self.at += struct.calcsize(">" + layout)
        return values if len(values) > 1 else values[0]

    def buffer(self):
        length = self.take("i")
        return None if length == -1 else self.take(f"{length}s")

    def list(self, element):
        return [element() for _ in range(self.take("i"))]

    def stat(self):
        return dict(zip(STAT, self.take("qqqqiiiqiiq"), strict=True))

    def number(self):
        return self.take("i")

    def names(self):
        return sorted(self.list(self.buffer))

    def acl(self):
        return sorted(self.list(lambda: (self.number(), self.buffer(), self.buffer())))

    def identities(self):
        return sorted(self.list(lambda: (self.buffer(), self.buffer())))

    def multi_results(self):
        results = []
        while True:
            opcode, is_done, error = self.take("i?i")
            if is_done:
                return results
            results.append([opcode, error, self.number() if opcode == -1 else self.result(opcode)])

    def result(self, opcode):
        """Decodes the body of a response. Sorts the lists that ZooKeeper takes from hash sets."""
        if opcode in (MULTI, MULTI_READ):
            return self.multi_results()
        parts = {
            CREATE: [self.buffer],
            CREATE2: [self.buffer, self.stat],
            CREATE_CONTAINER: [self.buffer, self.stat],
            CREATE_TTL: [self.buffer, self.stat],
            GET_DATA: [self.buffer, self.stat],
            EXISTS: [self.stat],
            SET_DATA: [self.stat],
            SET_ACL: [self.stat],
            GET_ACL: [self.acl, self.stat],
            SYNC: [self.buffer],
            GET_CHILDREN: [self.names],
            GET_CHILDREN2: [self.names, self.stat],
            GET_EPHEMERALS: [self.names],
            COUNT: [self.number],
            ADD_WATCH: [self.number],
            WHO_AM_I: [self.identities],
        }
        return [part() for part in parts.get(opcode, [])]


class Session:
    def __init__(
        self,
        address,
        timeout_ms=40000,
        resumes=None,
        last_zxid=0,
        wait_s=30,
        tls=None,
        read_only=False,
    ):
        host, port = address.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), timeout=wait_s)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        self.input, self.opcodes, self.xid = self.socket.makefile("rb"), {-2: PING}, 0
        session, password = (resumes.id, resumes.password) if resumes else (0, bytes(16))
        self.socket.sendall(
            encode(encode(0, Long(last_zxid), timeout_ms, Long(session), password, read_only))
        )
        reader = self.frame()
        (_, self.timeout_ms, self.id), self.password = reader.take("iiq"), reader.buffer()
        self.is_read_only = reader.take("?")

    def frame(self):
        if len(length := self.input.read(4)) < 4:
            raise ConnectionError("the server has closed the connection")
        return Reader(self.input.read(struct.unpack(">i", length)[0]))

    def send(self, *requests):
        """Sends requests without waiting. Each is a tuple of an opcode and its fields."""
        frames = []
        for request in requests:
            self.xid += 1
            self.opcodes[self.xid] = request[0]
            frames.append(encode(encode(self.xid, *request)))
        self.socket.sendall(b"".join(frames))

    def receive(self):
        """Returns the next `Frame`."""
        reader = self.frame()
        xid, zxid, error = reader.take("iqi")
        if xid == -1:
            opcode, body = "event", [reader.take("ii"), reader.buffer()]
        else:
            opcode = self.opcodes[xid]
            body = [] if error else reader.result(opcode)
        assert reader.at == len(reader.data), f"the response to {opcode} is too long: {reader.data}"
        return Frame(opcode, zxid, error, body)

    def exchange(self, *requests):
        """Sends requests, and returns all frames up to the response to the last one."""
        self.send(*requests)
        frames = []
        while sum(frame.opcode != "event" for frame in frames) < len(requests):
            frames.append(self.receive())
        return frames

    def call(self, *request):
        """Sends a request, which must succeed, and returns the body of the response."""
        response = self.exchange(request)[-1]
        assert response.error == 0, f"error {response.error}: {request!r:.200}"
        return response.body

    def error_of(self, *request):
        """Sends a request, and returns the error code of the response."""
        return self.exchange(request)[-1].error

    def create(self, path, data=b"", acl=OPEN, mode=PERSISTENT):
        self.call(CREATE, path, data, acl, mode)

    def disconnect(self):
        self.input.close()
        self.socket.close()


def multi(opcode, ops):
    return (opcode, *[(op[0], False, -1, *op[1:]) for op in ops], (-1, True, -1))
