"""etcd on a data directory of Tenure, as after a rollback of the binary."""

import pytest

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import run


@pytest.mark.parametrize("version", ["3.4.16", "3.5.36", "3.6.17", "3.7.3"])
@pytest.mark.parametrize("origin", ["served", "restored"])
def test_etcd_refuses_a_data_directory_of_tenure(sandbox, origin, version):
    """etcd refuses to start, and Tenure still has its data afterwards."""
    cluster = Cluster(sandbox, 1).start()
    [member] = cluster.members
    cluster.ctl("put", "k", "v")
    cluster.ctl("snapshot", "save", sandbox.path / "backup")
    member.stop()
    if origin == "restored":
        cluster.wipe()
        run(programs.tenure(), "snapshot", "restore", sandbox.path / "backup", *member.identity())

    member.command = [programs.etcd(version)]
    assert member.start().wait(seconds=10) != 0

    member.command = cluster.command
    assert cluster.start().ctl("get", "k", "--print-value-only") == "v"
    member.stop()
