"""What clients and peers see of a server, and where it listens."""

import contextlib
import hashlib
import ipaddress
import os
import re
import socket
import ssl
import struct
from pathlib import Path
from typing import Any

from tests.harness.zookeeper import four_letter_word
from tests.zookeeper import wire
from tests.zookeeper.sites.draw import Site
from tests.zookeeper.sites.pki import Pki

CLIENTS = """anonymous ann admin expired for-servers not-signing of-other-ca of-expired-ca
pinned-expired pinned-for-servers""".split()
PEERS = (
    "anonymous ann server of-other-ca peer nameless elsewhere peer-for-servers localhost".split()
)
LOGINS = [("digest", "u:p"), ("bob", "secret"), ("bob", "wrong"), ("root", "secret")]
LOCKED = [(wire.ALL, "digest", "former:user")]
LISTENING = "0A"


def listeners(pid: int) -> dict[int, str]:
    """Returns the host of each TCP port at which a process listens. `::` accepts IPv4 too."""
    sockets = set()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            sockets.add(os.readlink(descriptor))
    found = {}
    for table in ("tcp", "tcp6"):
        for line in Path(f"/proc/{pid}/net/{table}").read_text().splitlines()[1:]:
            fields = line.split()
            if fields[3] == LISTENING and f"socket:[{fields[9]}]" in sockets:
                digits, port = fields[1].split(":")
                words = (struct.pack("=I", int(it, 16)) for it in re.findall(".{8}", digits))
                host = ipaddress.ip_address(b"".join(words))
                host = getattr(host, "ipv4_mapped", None) or host
                found[int(port, 16)] = str(host)
    return found


def sasl_step(session: wire.Session, token: bytes) -> bytes:
    session.send((wire.SASL, token))
    reader = session.frame()
    _, _, error = reader.take("iqi")
    if error or not (response := reader.buffer()):
        raise ConnectionError("the login has failed")
    return bytes(response)


def log_in(session: wire.Session, user: str, password: str) -> None:
    """Logs in with the scheme `digest`, or with SASL DIGEST-MD5 (RFC 2831)."""
    if user == "digest":
        session.call(wire.AUTH, 0, "digest", password)
        return
    nonce = re.findall('nonce="([^"]+)"', sasl_step(session, b"").decode())[0]
    uri = "zookeeper/zk-sasl-md5"
    secret = hashlib.md5(f"{user}:zk-sasl-md5:{password}".encode()).digest()
    key = hashlib.md5(secret + f":{nonce}:once".encode()).hexdigest()
    request = hashlib.md5(f"AUTHENTICATE:{uri}".encode()).hexdigest()
    proof = hashlib.md5(f"{key}:{nonce}:00000001:once:auth:{request}".encode()).hexdigest()
    fields = f'username="{user}",realm="zk-sasl-md5",nonce="{nonce}",nc=00000001,cnonce="once"'
    sasl_step(session, f'{fields},digest-uri="{uri}",response={proof},qop=auth'.encode())


def rights(
    address: str,
    path: str,
    tls: ssl.SSLContext | None = None,
    login: tuple[str, str] | None = None,
    size: int = 0,
) -> object:
    """Returns a client's error in reading a locked znode and its identities, or a verdict."""
    try:
        session = wire.Session(address, tls=tls)
        with contextlib.closing(session.socket), session.input:
            if login:
                log_in(session, *login)
            if session.error_of(wire.CREATE, path, bytes(size), LOCKED, wire.PERSISTENT):
                return "refused"
            _, acl, read = session.exchange(
                (wire.CREATE, f"{path}-own", b"", wire.CREATOR_ONLY, wire.PERSISTENT),
                (wire.GET_ACL, f"{path}-own"),
                (wire.GET_CHILDREN, path, False),
            )
            if read.error == 0:
                return "passes every check"
            return read.error, [it[1:] for ids in acl.body[:1] for it in ids]
    except OSError:
        return "refused"


def clients(site: Site, server: Any, pki: Pki) -> dict[str, object]:
    """Returns how a server treats each kind of client."""
    plain = server.zookeeper_address
    attempts: dict[str, tuple[Any, ...]] = {
        "plain": (plain,),
        "large": (plain, None, None, 1_500_000),
    }
    attempts |= {f"{user}:{password}": (plain, None, (user, password)) for user, password in LOGINS}
    encrypted = {"secure": server.secure_address} if server.secure_address else {}
    if "client.portUnification" in site.config:
        encrypted["unified"] = plain
    # Without a trust store, a member takes every client for one without a certificate.
    names, usual = (["anonymous"], "anonymous") if site.trusts_no_client() else (CLIENTS, "ann")
    for port, address in encrypted.items():
        attempts |= {f"{port} {name}": (address, pki.context(name)) for name in names}
        attempts[f"{port} 1.2"] = (address, pki.context(usual, ssl.TLSVersion.TLSv1_2))
        attempts[f"{port} 1.3"] = (address, pki.context(usual, ssl.TLSVersion.TLSv1_3))
        other_suite = pki.context(usual, ssl.TLSVersion.TLSv1_2)
        other_suite.set_ciphers("ECDHE-ECDSA-AES256-GCM-SHA384")
        attempts[f"{port} suite"] = (address, other_suite)
    seen = {
        name: rights(address, f"/{number}", *rest)
        for number, (name, (address, *rest)) in enumerate(attempts.items())
    }
    for word in ("ruok", "mntr", "conf", "wchc"):
        seen[word] = "whitelist" not in four_letter_word(plain, word)[:80]
    for timeout_ms in (1, 10**6):
        session = wire.Session(plain, timeout_ms)
        seen[f"{timeout_ms} ms"] = session.timeout_ms
        session.disconnect()
    return seen


def peers(port: int, pki: Pki, request: bytes = b"") -> set[str]:
    """Returns the certificates that a peer port admits.

    In TLS 1.2, ZooKeeper refuses within the handshake. A member may do so after it, and so must
    respond to `request`.
    """
    admitted = set()
    for name in PEERS:
        context = pki.context(name, ssl.TLSVersion.TLSv1_2)
        with (
            contextlib.suppress(ssl.SSLError, ConnectionError),
            socket.create_connection(("127.0.0.1", port), timeout=30) as plain,
            context.wrap_socket(plain) as connection,
        ):
            if request:
                connection.sendall(request)
            if not request or connection.recv(1):
                admitted.add(name)
    return admitted
