"""Data directories that belong to another user than the member's."""

import pytest

from tests.harness.cluster import Cluster
from tests.harness.processes import run

pytestmark = pytest.mark.root

SERVICE_USER = 65532


def test_root_leaves_the_files_of_another_user_to_that_user(sandbox):
    """If root runs a service's member once, the service can still use all of its files."""
    cluster = Cluster(sandbox, 1, "--snapshot-count=2").start()
    [member] = cluster.members
    member.stop()
    run("chown", "--recursive", str(SERVICE_USER), member.data_dir)

    cluster.start()
    for number in range(10):
        cluster.ctl("put", "key", str(number) * 100_000)
    member.stop()
    assert {path.stat().st_uid for path in member.data_dir.rglob("*")} == {SERVICE_USER}
