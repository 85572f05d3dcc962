"""Draws the configuration of a ZooKeeper site from a seed."""

import random
import socket
from typing import Any

from tests.harness import programs
from tests.harness.sandbox import Sandbox
from tests.harness.zookeeper import Ensemble
from tests.zookeeper.sites.pki import Pki
from tests.zookeeper.stores import PASSWORD
from tests.zookeeper.tools import DIGEST_ID

POM = "tests/zookeeper/sites/pom.xml"
VERSIONS = ["3.4.14", "3.5.10", "3.6.4", "3.7.2", "3.8.4", "3.9.3", "3.10.0", "3.10.0"]
PROVIDERS = "org.apache.zookeeper.server.auth"
MODULE = f"{PROVIDERS}.DigestLoginModule required"
SUITE = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
# Settings that a member cannot honour, each with the first branch that reads it.
LOSSES = [
    (4, "allowedNetworks", "10.0.0.0/8"),
    (4, "authProvider.9", "com.example.Provider"),
    (6, "maxCnxns", "500"),
    (7, "DigestAuthenticationProvider.enabled", "false"),
]


def wildcard() -> str:
    """Returns the wildcard address if only loopback is up, as in a new network namespace."""
    with open("/proc/net/route") as routes:
        is_isolated = len(routes.readlines()) <= 1 and len(socket.if_nameindex()) == 1
    return "0.0.0.0" if is_isolated else "127.0.0.1"


class Site:
    """The choices for one site. `stores` are the formats from which its stores are drawn."""

    def __init__(self, seed: int, stores: list[str]) -> None:
        self.random = random.Random(seed)
        self.version = self.random.choice(VERSIONS)
        self.branch = int(self.version.split(".")[1])
        self.store_kind = stores[self.random.getrandbits(16) % len(stores)]
        self.size = 2 if self.chance(0.35) else 1
        self.config: dict[str, object] = {"forceSync": "no", "autopurge.purgeInterval": "0"}
        self.properties: dict[str, object] = {"zookeeper.log.dir": ".", "java.awt.headless": "true"}
        # The certificates in each store, by the common part of the names of its settings.
        self.stores: dict[str, Any] = {}
        self.jaas: str | None = None
        self.spelling = self.random.choice(["plain", "trustout", "retired"])
        self.client_host = self.random.choice([None, "", "127.0.0.1", "127.0.0.2", "localhost"])
        self.peer_host = self.random.choice(["127.0.0.1", "localhost"])
        self.has_client_in_line = self.branch >= 5 and self.chance(0.3)
        self.has_leftover_line = self.chance(0.2)
        self.has_jetty = self.chance(0.3)
        self.has_secure_port = False
        self.shares_ca = False
        self.draw_limits()
        self.draw_logins()
        if self.branch >= 5 and self.chance(0.65):
            self.draw_client_tls()
        if self.branch >= 5 and self.size > 1 and self.chance(0.8):
            self.draw_peer_tls()
        self.loss: str | None = None
        if self.chance(0.05):
            _, self.loss, value = self.random.choice([it for it in LOSSES if it[0] <= self.branch])
            self.config[self.loss] = value
        if self.chance(0.25):
            self.properties["java.net.preferIPv4Stack"] = "true"

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def maybe(self, probability: float, name: str, *values: str) -> None:
        """Perhaps sets one of the values, either in zoo.cfg or as a system property."""
        if self.chance(probability):
            if self.chance(0.5):
                self.config[name] = self.random.choice(values)
            else:
                self.properties[f"zookeeper.{name}"] = self.random.choice(values)

    def draw_limits(self) -> None:
        self.config["tickTime"] = self.random.choice([1000, 2000, 3000])
        if self.chance(0.2):
            self.config["maxSessionTimeout"] = 90_000
        if self.chance(0.3):
            self.properties["jute.maxbuffer"] = self.random.choice(["0x200000", "50000000"])
        elif self.chance(0.2):
            self.config["jute.maxbuffer"] = 4_000_000
        if self.chance(0.3) and wildcard() == "0.0.0.0":
            self.config["quorumListenOnAllIPs"] = "true"
        self.maybe(0.5, "4lw.commands.whitelist", "*", "ruok, conf", "mntr")
        self.maybe(0.3, "admin.enableServer", "false")

    def draw_logins(self) -> None:
        self.maybe(0.3, "DigestAuthenticationProvider.superDigest", DIGEST_ID, "u:p")
        self.maybe(0.1, "skipACL", "yes", "true")
        if not self.chance(0.5):
            return
        self.config["authProvider.1"] = f"{PROVIDERS}.SASLAuthenticationProvider"
        self.maybe(0.7, "fips-mode", "false")
        self.maybe(0.2, "requireClientAuthScheme", "sasl")
        if self.chance(0.15):
            self.jaas = f'Server {{ {MODULE} username="bob" password="secret"; }};'
            return
        self.properties["bob.password"] = "secret"
        users = 'user_bob="${bob.password}" user_root="secret"'
        self.jaas = f"// Z\xfcrich\nServer {{ {MODULE} {users}; }};"
        self.maybe(0.5, self.random.choice(["superUser", "superUser.1"]), "root")
        # In FIPS mode nobody can log in, and so a server that requires a login serves nobody.
        if "fips-mode" not in self.config and self.branch >= 10:
            return
        self.maybe(0.2, "sessionRequireClientSASLAuth", "true")
        if self.chance(0.2):
            self.config |= {"enforce.auth.enabled": "true", "enforce.auth.schemes": "sasl"}

    def draw_client_tls(self) -> None:
        self.config["serverCnxnFactory"] = "org.apache.zookeeper.server.NettyServerCnxnFactory"
        self.has_secure_port = self.chance(0.8)
        if not self.has_secure_port or self.chance(0.2):
            self.config["client.portUnification"] = "true"
            self.config["authProvider.x509"] = f"{PROVIDERS}.X509AuthenticationProvider"
        self.stores["ssl.keyStore"] = "server"
        self.stores["ssl.trustStore"] = self.random.choice(
            [["ca"], ["expired-ca", "ca"], ["ca", "pinned-expired", "pinned-for-servers"]]
        )
        if self.chance(0.3):
            self.stores["ssl.server.trustStore"] = ["other-ca"]
        mode = self.random.choice([None, "need", "want", "WANT", "none"])
        if mode:
            self.config["ssl.clientAuth"] = mode
        if mode == "WANT":
            del self.stores["ssl.trustStore"]
        self.maybe(0.4, "X509AuthenticationProvider.superUser", "CN=admin")
        if self.chance(0.3):
            self.maybe(1, "ssl.enabledProtocols", "TLSv1.2", "TLSv1.2,TLSv1.3")
            self.maybe(0.5, "ssl.ciphersuites", SUITE)
        elif self.branch >= 9:
            self.maybe(0.2, "ssl.enabledProtocols", "TLSv1.3")

    def draw_peer_tls(self) -> None:
        self.config["sslQuorum"] = "true"
        styles = ["usual", "common name", "nameless", "no client", "shared", "separate"]
        style = self.random.choice(styles)
        own, trusted = "peer", ["peer-ca"]
        if style == "common name":
            own, trusted, self.peer_host = "localhost", ["localhost", "peer-ca"], "localhost"
            self.config |= {"fips-mode": "false", "ssl.quorum.allowReverseDnsLookup": "true"}
        elif style == "nameless":
            own = "nameless"
            self.config["ssl.quorum.hostnameVerification"] = "false"
        elif style == "no client":
            own = "peer-for-servers"
            self.config["ssl.quorum.clientAuth"] = "none"
        elif style == "shared":
            own, trusted, self.shares_ca = "server", ["ca"], True
        elif style == "separate":
            own = "peer-for-servers" if self.branch >= 10 else "peer"
            self.stores["ssl.quorum.client.keyStore"] = "of-other-ca"
            self.stores["ssl.quorum.server.trustStore"] = ["other-ca"]
            self.shares_ca = "ssl.server.trustStore" in self.stores
        else:
            self.maybe(0.3, "ssl.quorum.clientAuth", "want")
        # In FIPS mode, Java matches only the host that it has dialled.
        if style not in ("common name", "nameless") and self.branch >= 10:
            self.peer_host = "127.0.0.1"
        self.stores |= {"ssl.quorum.keyStore": own, "ssl.quorum.trustStore": trusted}

    def trusts_no_client(self) -> bool:
        """Whether the server asks for certificates, but has no trust store for them."""
        has_separate_store = self.branch >= 10 and "ssl.server.trustStore" in self.stores
        return self.config.get("ssl.clientAuth") == "WANT" and not has_separate_store

    def class_path(self) -> str:
        is_newest = self.branch >= 10
        profiles = [("zookeeper",) if is_newest else (self.version, POM)]
        if self.has_jetty:
            profiles.append(("admin-server",) if is_newest else ("jetty-9", POM))
        return ":".join(str(programs.class_path(*profile)) for profile in profiles)

    def write(self, sandbox: Sandbox, pki: Pki) -> list[Any]:
        """Writes the files. Returns the servers, with the attributes of their addresses."""
        config = {"initLimit": 10, "syncLimit": 5} | self.config
        for store, content in self.stores.items():
            if store.endswith("keyStore"):
                config[f"{store}.location"] = pki.key_store(self.store_kind, content)
            else:
                path = pki.trust_store(self.store_kind, content, self.spelling)
                config[f"{store}.location"] = path
            if self.store_kind != "pem":
                config[f"{store}.password"] = PASSWORD
        if self.jaas:
            path = sandbox.path / "jaas.conf"
            path.write_text(self.jaas, encoding="latin-1")
            self.properties["java.security.auth.login.config"] = path
        servers: list[Any] = Ensemble(sandbox, self.size).members
        lines = {}
        for server in servers:
            server.election_port = sandbox.port()
            line = f"{self.peer_host}:{sandbox.port()}:{server.election_port}"
            lines[f"server.{server.id}"] = line + self.place_clients(sandbox, server)
        if self.size == 1 and not self.has_client_in_line:
            lines = {"server.1": "127.0.0.3:1:2"} if self.has_leftover_line else {}
        for server in servers:
            entries = {"dataDir": server.data_dir} | config | server.config | lines
            text = "".join(f"{name}={value}\n" for name, value in entries.items())
            sandbox.write(f"{server.name}/zoo.cfg", text)
            sandbox.write(f"{server.name}/myid", str(server.id))
        return servers

    def place_clients(self, sandbox: Sandbox, server: Any) -> str:
        """Sets a server's addresses for clients, and returns the end of its line `server.ID`."""
        host = wildcard() if self.client_host is None else self.client_host
        reachable = "127.0.0.2" if host == "127.0.0.2" else "127.0.0.1"
        port = sandbox.port()
        server.zookeeper_address = f"{reachable}:{port}"
        server.config = {"admin.serverPort": sandbox.port(), "admin.serverAddress": wildcard()}
        server.secure_address = None
        if self.has_secure_port:
            secure_port = sandbox.port()
            server.secure_address = f"{reachable}:{secure_port}"
            server.config |= {"secureClientPort": secure_port, "secureClientPortAddress": host}
        if self.has_client_in_line:
            return f";{port}" if host == "0.0.0.0" else f";{host or reachable}:{port}"
        server.config["clientPort"] = port
        if host != "0.0.0.0":
            server.config["clientPortAddress"] = host
        return ""

    def options(self) -> list[str]:
        """Returns the `-D` options of the servers, after `write`."""
        return [f"-D{name}={value}" for name, value in self.properties.items()]
