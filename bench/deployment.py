"""Clusters as people deploy them: with mutual TLS on both ports, logins and health probes."""

from bench.servers import new_cluster
from tests.harness.cluster import Cluster
from tests.harness.sandbox import Sandbox, repeating

PROBE_SECONDS = 3
# The common name of the certificate that all clients share.
USER = "leaf"


def start_deployed(sandbox: Sandbox, system: str, *flags: str) -> Cluster:
    """Starts three members whose clients log in by certificate, and probes them until the end."""
    cluster: Cluster = new_cluster(sandbox, system, 3, *flags, tls=True).start()
    cluster.ctl("role", "add", "root")
    for user in ("root", USER):
        cluster.ctl("user", "add", user, "--no-password")
        cluster.ctl("user", "grant-role", user, "root")
    cluster.ctl("auth", "enable")

    def probe() -> None:
        for member in cluster.members:
            member.get("/health")

    sandbox.enter_context(repeating(probe, PROBE_SECONDS))
    return cluster
