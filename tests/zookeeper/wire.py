"""A minimal ZooKeeper client on a plain socket.

The tests use it to send requests that client libraries would correct or reject.
"""

import socket
import struct

CREATE, DELETE, EXISTS, GET_DATA, SET_DATA, GET_ACL, SET_ACL, GET_CHILDREN, SYNC = range(1, 10)
PING, GET_CHILDREN2, CHECK, MULTI, CREATE2, RECONFIG, CHECK_WATCHES, REMOVE_WATCHES, CREATE_CONTAINER = range(11, 20)
CREATE_TTL, MULTI_READ, CLOSE = 21, 22, -11
AUTH, SET_WATCHES, SASL, GET_EPHEMERALS, COUNT, SET_WATCHES2, ADD_WATCH, WHO_AM_I = range(100, 108)
OPEN = [(31, "world", "anyone")]
STAT = "czxid mzxid ctime mtime version cversion aversion owner length children pzxid".split()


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
        return dict(zip(STAT, self.take("qqqqiiiqiiq")))

    def result(self, opcode):
        """Decodes the body of a response. Sorts the lists that ZooKeeper takes from hash sets."""
        if opcode in (MULTI, MULTI_READ):
            results = []
            while not (header := self.take("i?i"))[1]:
                results.append([header[0], header[2], self.take("i") if header[0] == -1 else self.result(header[0])])
            return results
        names = lambda: sorted(self.list(self.buffer))
        acl = lambda: sorted(self.list(lambda: (self.take("i"), self.buffer(), self.buffer())))
        number, with_stat = lambda: self.take("i"), [self.buffer, self.stat]
        parts = {
            CREATE: [self.buffer], CREATE2: with_stat, CREATE_CONTAINER: with_stat, CREATE_TTL: with_stat, GET_DATA: with_stat,
            EXISTS: [self.stat], SET_DATA: [self.stat], SET_ACL: [self.stat], GET_ACL: [acl, self.stat], SYNC: [self.buffer],
            GET_CHILDREN: [names], GET_CHILDREN2: [names, self.stat], GET_EPHEMERALS: [names], COUNT: [number], ADD_WATCH: [number],
            WHO_AM_I: [lambda: sorted(self.list(lambda: (self.buffer(), self.buffer())))],
        }  # fmt: skip
        return [part() for part in parts.get(opcode, [])]


class Session:
    def __init__(self, address, timeout_ms=40000, resumes=None, last_zxid=0, wait_s=30, tls=None):
        host, port = address.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), timeout=wait_s)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        self.input, self.opcodes, self.xid = self.socket.makefile("rb"), {-2: PING}, 0
        session, password = (resumes.id, resumes.password) if resumes else (0, bytes(16))
        self.socket.sendall(encode(encode(0, Long(last_zxid), timeout_ms, Long(session), password, False)))
        reader = self.frame()
        (_, self.timeout_ms, self.id), self.password = reader.take("iiq"), reader.buffer()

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
        """Returns the next frame as (opcode or "event", zxid, error code, body)."""
        reader = self.frame()
        xid, zxid, error = reader.take("iqi")
        if xid == -1:
            opcode, body = "event", [reader.take("ii"), reader.buffer()]
        else:
            opcode = self.opcodes[xid]
            body = [] if error else reader.result(opcode)
        assert reader.at == len(reader.data), f"the response to {opcode} is too long: {reader.data}"
        return opcode, zxid, error, body

    def exchange(self, *requests):
        """Sends requests, and returns all frames up to the response to the last one."""
        self.send(*requests)
        frames = []
        while sum(frame[0] != "event" for frame in frames) < len(requests):
            frames.append(self.receive())
        return frames

    def call(self, *request):
        *_, error, body = self.exchange(request)[-1]
        assert error == 0, f"{request}: {error}"
        return body

    def disconnect(self):
        self.input.close()
        self.socket.close()


def multi(opcode, ops):
    return (opcode, *[(op[0], False, -1, *op[1:]) for op in ops], (-1, True, -1))
