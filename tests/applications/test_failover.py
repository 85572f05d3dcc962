"""kube-apiserver and Patroni, while the leader is killed."""

import pytest

from tests.applications.workloads import kubernetes, patroni
from tests.harness.cluster import Cluster

pytestmark = pytest.mark.parametrize("workload", [kubernetes, patroni])


def test_an_application_survives_the_leader(sandbox, system, workload):
    """An application that uses all members works on when the leader is killed."""
    cluster = Cluster(sandbox, system=system).start()
    workload(cluster, lambda: cluster.leader().kill())


@pytest.mark.parametrize("kind", ["learner", "read-replica"])
def test_an_application_at_a_non_voter_survives_the_leader(cluster, kind, workload):
    """An application that uses only a member without a vote works on when the leader is killed."""
    workload(cluster, lambda: cluster.leader().kill(), only=cluster.add(kind))
