"""A TCP load balancer between clients and members, which can drop responses."""

import contextlib
import itertools
import random
import socket
import threading
from collections.abc import Iterable

from tests.harness.cluster import Member
from tests.harness.sandbox import Sandbox

# The number of reads from a member that a lossy connection passes on. The minimum spares the
# handshake of HTTP/2, because a gRPC client backs off if that fails.
READS_BEFORE_CUT = range(10, 100)


class Proxy:
    """Connects each client to the next member that accepts, until the sandbox is closed.

    With a `seed`, it cuts each connection after a while. It does so when the member has sent
    something, which is then lost. So the request has been executed, and the client cannot tell.
    """

    def __init__(self, sandbox: Sandbox, members: list[Member], seed: int | None = None) -> None:
        port = sandbox.port()
        self.address = f"127.0.0.1:{port}"
        self.has_dropped = False
        self._members = members
        self._turns = itertools.cycle(members)
        self._random = None if seed is None else random.Random(seed)
        self._listener = sandbox.enter_context(socket.create_server(("127.0.0.1", port)))
        sandbox.callback(_shut_down, self._listener)
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                if member := self._dial():
                    threading.Thread(target=self._serve, args=(client, member), daemon=True).start()
                else:
                    client.close()

    def _dial(self) -> socket.socket | None:
        for member in itertools.islice(self._turns, len(self._members)):
            host, port = member.address.split(":")
            with contextlib.suppress(OSError):
                return socket.create_connection((host, int(port)))
        return None

    def _serve(self, client: socket.socket, member: socket.socket) -> None:
        reads = range(self._random.choice(READS_BEFORE_CUT)) if self._random else itertools.count()
        with client, member:
            requests = threading.Thread(
                target=self._copy, args=(client, member, itertools.count()), daemon=True
            )
            requests.start()
            self._copy(member, client, reads)
            requests.join()

    def _copy(self, source: socket.socket, sink: socket.socket, reads: Iterable[int]) -> None:
        """Passes on one read for each item of `reads`, drops the next, and ends the connection."""
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
            for _ in reads:
                if not (data := source.recv(65536)):
                    break
                sink.sendall(data)
            else:
                if source.recv(65536):
                    self.has_dropped = True
        _shut_down(source)
        _shut_down(sink)


def _shut_down(connection: socket.socket) -> None:
    """Wakes the threads that wait on a socket, which closing it would not do."""
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)


def proxies_for(language: str, members: list[Member], seed: int | None = None) -> list[Proxy]:
    """Returns a proxy for each member, or one for all if the client takes only one address."""
    groups = [members] if language == "python" else [[member] for member in members]
    sandbox = members[0].cluster.sandbox
    return [
        Proxy(sandbox, group, None if seed is None else seed + number)
        for number, group in enumerate(groups)
    ]


def addresses(proxies: list[Proxy]) -> str:
    return ",".join(proxy.address for proxy in proxies)
