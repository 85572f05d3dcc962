"""Stock client libraries of etcd, while leaders are killed and tokens expire."""

import itertools
import time

import pytest

from tests.clients.driver import PASSWORD, drive, enable_authentication, new_cluster
from tests.clients.libraries import LIBRARIES

pytestmark = pytest.mark.parametrize("library", LIBRARIES)


def drive_through_leader_kills(cluster, command):
    def kill_leader():
        # All members must serve first, so that a quorum remains. Leadership may move before the
        # signal arrives; the programs' checks hold in that case too.
        cluster.wait_healthy()
        leader = cluster.leader()
        leader.kill()
        leader.start()

    env = enable_authentication(cluster) if cluster.certificates else {}
    assert drive(cluster, command, env, itertools.repeat(kill_leader)) > 0


@pytest.mark.parametrize("secure", [False, True], ids=["plain", "secure"])
def test_leader_kills(sandbox, system, secure, library):
    """Keys, watches, leases, locks and elections work while the leader is killed repeatedly."""
    command = library()
    drive_through_leader_kills(new_cluster(sandbox, secure, system).start(), command)


@pytest.mark.parametrize(
    ("kind", "secure"),
    [("learner", True), ("read-replica", False)],
    ids=["learner-secure", "read-replica-plain"],
)
def test_leader_kills_with_a_non_voter(sandbox, kind, secure, library):
    """Clients also work with a learner or a read replica among their endpoints, unlike at etcd."""
    command = library()
    cluster = new_cluster(sandbox, secure).start()
    cluster.add(kind)
    drive_through_leader_kills(cluster, command)


def grant_new_role(cluster, role):
    cluster.ctl("role", "add", role)
    cluster.ctl("role", "grant-permission", role, "readwrite", "expiry/", "--prefix")
    cluster.ctl("user", "grant-role", "ann", role)


@pytest.mark.parametrize("tokens", ["simple", "jwt"])
def test_token_expiry(sandbox, system, tokens, library):
    """A watch and a lease outlast the token's expiry, a rolling restart and a change of roles."""
    command = library()
    cluster = new_cluster(sandbox, secure=True, system=system)
    jwt = f"--auth-token=jwt,sign-method=ES256,priv-key={cluster.certificates.key},ttl=3s"
    cluster.flags.append(jwt if tokens == "jwt" else "--auth-token-ttl=3")
    cluster.start()
    cluster.ctl("user", "add", f"ann:{PASSWORD}")
    grant_new_role(cluster, "first")
    env = enable_authentication(cluster) | {"SUITE_USER": "ann", "SUITE_EXPIRY": 1}

    def let_token_expire():
        time.sleep(8)

    def restart_members():
        for member in cluster.members:
            member.stop()
            member.start()
            cluster.wait_healthy()

    def replace_role():
        grant_new_role(cluster, "second")
        cluster.ctl("role", "delete", "first")

    assert drive(cluster, command, env, [let_token_expire, restart_members, replace_role]) == 3
