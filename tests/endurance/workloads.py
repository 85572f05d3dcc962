"""The clients of the long run. Their data has a bounded size, so all growth is the server's."""

import itertools
import secrets
import time

import requests
from kazoo.client import KazooClient
from kazoo.exceptions import BadVersionError, ConnectionLoss, SessionExpiredError
from kazoo.handlers.threading import KazooTimeoutError
from kazoo.security import make_digest_acl

from tests.harness.apiserver import CONFIG_MAPS, ApiServer
from tests.harness.processes import CommandFailed

COUNTERS = 100


def encode(value):
    """Returns 4 KB that begin with the value, and that do not compress to nothing."""
    return f"{value} {secrets.token_hex(2000)}"


def decode(text):
    return int(text.split()[0])


class Workload:
    """Increments counters in turn with conditional writes, and checks each one before it does.

    A subclass implements `read`, `write` and `churn`. It lists in `UNCERTAIN` the errors after
    which a request may or may not have taken effect.
    """

    def __init__(self):
        self.acknowledged = [0] * COUNTERS
        self.attempted = [0] * COUNTERS
        self.latencies = []
        self.errors = 0
        self._steps = itertools.count()

    def step(self):
        step = next(self._steps)
        counter = step % COUNTERS
        try:
            value, version = self._read_and_check(counter)
            self.attempted[counter] = value + 1
            began = time.monotonic()
            self.write(counter, value + 1, version)
            self.latencies.append(time.monotonic() - began)
            self.acknowledged[counter] = value + 1
            if step % 10 == 0:
                self.churn(f"unique-{step}")
        except self.UNCERTAIN as error:
            self.errors += 1
            print(f"{self.name}: {error!r}")

    def check(self):
        """Fails if an acknowledged write is lost. Returns the values of all counters."""
        return [self._read_and_check(counter)[0] for counter in range(COUNTERS)]

    def _read_and_check(self, counter):
        value, version = self.read(counter)
        least = self.acknowledged[counter]
        most = self.attempted[counter]
        assert least <= value <= most, f"{self.name}: counter {counter} is {value}, not {least}"
        return value, version


class Kubernetes(Workload):
    """ConfigMaps, and events that expire with their leases."""

    name = "kube-apiserver"
    PAUSE_SECONDS = 0.2
    UNCERTAIN = requests.RequestException

    def __init__(self, cluster, user, history_seconds):
        super().__init__()
        cert, key = cluster.certificates.issue(user, user)
        self.api = ApiServer(
            cluster.sandbox,
            cluster.endpoints,
            f"--etcd-cafile={cluster.certificates.ca}",
            f"--etcd-certfile={cert}",
            f"--etcd-keyfile={key}",
            f"--etcd-compaction-interval={history_seconds}s",
            f"--event-ttl={history_seconds}s",
        )
        for counter in range(COUNTERS):
            self.api.create_config_map(f"counter-{counter}")

    def read(self, counter):
        item = self.api.get(f"{CONFIG_MAPS}/counter-{counter}").json()
        return decode(item.get("data", {}).get("value", "0")), item["metadata"]["resourceVersion"]

    def write(self, counter, value, version):
        metadata = {"name": f"counter-{counter}", "resourceVersion": version}
        item = {"metadata": metadata, "data": {"value": encode(value)}}
        self.api.request("PUT", f"{CONFIG_MAPS}/counter-{counter}", json=item)

    def churn(self, name):
        event = {"metadata": {"name": name}, "involvedObject": {"namespace": "default"}}
        self.api.request("POST", "api/v1/namespaces/default/events", json=event)
        self.api.create_config_map(name)
        self.api.request("DELETE", f"{CONFIG_MAPS}/{name}")


class ZooKeeper(Workload):
    """Znodes with ACLs, and short sessions that leave ephemeral znodes and watches behind."""

    name = "kazoo"
    PAUSE_SECONDS = 0.05
    # A version conflict comes from an earlier attempt that took effect late.
    UNCERTAIN = (BadVersionError, ConnectionLoss, KazooTimeoutError, SessionExpiredError)

    def __init__(self, cluster):
        super().__init__()
        self.cluster = cluster
        self.client = self._connect()
        cluster.sandbox.callback(self.client.stop)
        for counter in range(COUNTERS):
            self.client.create(f"/counter-{counter}", b"0")

    def read(self, counter):
        data, stat = self.client.get(f"/counter-{counter}")
        return decode(data), stat.version

    def write(self, counter, value, version):
        self.client.set(f"/counter-{counter}", encode(value).encode(), version)

    def churn(self, name):
        client = self._connect()
        try:
            client.create(f"/{name}", ephemeral=True)
            client.exists(f"/{name}/never-created", watch=lambda event: None)
        finally:
            client.stop()
            client.close()

    def _connect(self):
        tls = self.cluster.certificates
        client = KazooClient(
            self.cluster.connect_string,
            use_ssl=True,
            ca=tls.ca,
            certfile=tls.cert,
            keyfile=tls.key,
            auth_data=[("digest", "app:secret")],
            default_acl=[make_digest_acl("app", "secret", all=True)],
            connection_retry={"max_tries": -1, "max_delay": 1},
        )
        client.start()
        return client


class Logins:
    """A user who logs in with a password for each write, and so leaves a token behind."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.successes = 0
        cluster.ctl("role", "add", "scripts")
        cluster.ctl("role", "grant-permission", "scripts", "readwrite", "/scripts/", "--prefix")
        cluster.ctl("user", "add", "script:secret")
        cluster.ctl("user", "grant-role", "script", "scripts")

    def step(self):
        try:
            self.cluster.ctl("put", "/scripts/last", self.successes, "--user=script:secret")
            self.successes += 1
        except CommandFailed as error:
            print(error)
