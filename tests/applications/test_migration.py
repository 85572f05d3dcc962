"""kube-apiserver and Patroni, while their cluster is migrated from etcd to Tenure."""

import pytest

from tests.applications.workloads import kubernetes, patroni
from tests.harness import programs
from tests.harness.cluster import Cluster, server_command


@pytest.mark.parametrize("workload", [kubernetes, patroni])
@pytest.mark.parametrize("version", ["3.5.36", "3.6.17", "3.7.3"])
def test_an_application_survives_a_rolling_migration(sandbox, version, workload):
    """An application works on, without a restart, while Tenure replaces one member at a time."""
    cluster = Cluster(sandbox, command=[programs.etcd(version)]).start()

    def migrate():
        for member in cluster.members:
            member.stop()
            member.command = server_command("tenure")
            member.start()
            cluster.wait_healthy()
        assert "switched to Tenure's protocol" in cluster.members[0].log()

    workload(cluster, migrate)
