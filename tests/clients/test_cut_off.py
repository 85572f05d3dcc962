"""Stock client libraries leave a member that has lost its peers, which they do not at etcd."""

import functools
import time

import pytest

from tests.clients.driver import drive, enable_authentication, new_cluster
from tests.clients.firewall import Firewall
from tests.clients.libraries import GRPC_LIBRARIES
from tests.harness import programs


# The gateway's client has only one endpoint.
@pytest.mark.root
@pytest.mark.parametrize("library", GRPC_LIBRARIES)
@pytest.mark.parametrize("secure", [False, True], ids=["plain", "secure"])
def test_a_client_leaves_a_member_without_peers(sandbox, secure, library):
    """Writes stay prompt, and a watch misses nothing, while each member in turn is cut off."""
    command = library()
    programs.debian("openssl")
    firewall = Firewall(sandbox)
    cluster = new_cluster(sandbox, secure)
    # By default, watches stay where they are, and only the Go client's calls are refused.
    cluster.flags.append("--drain-without-leader=all")
    firewall.start(cluster)
    env = enable_authentication(cluster) if secure else {}

    def cut_off(number):
        firewall.cut_off(cluster.members[number])
        time.sleep(2)
        # The program's watch expects this key.
        cluster.members[(number + 1) % 3].ctl("put", "cut/first", "value")
        time.sleep(3)
        cluster.ctl("put", "by-the-command-line", "value")
        assert cluster.members[number].metrics()["etcd_server_has_leader"] == 0

    cuts = [functools.partial(cut_off, number) for number in range(3)]
    assert drive(cluster, command, env | {"CUT_OFF": 1}, cuts) == 3
    firewall.heal()
