"""Data directories that belong to another user than the member's."""

import pytest

from tests.harness.cluster import Cluster
from tests.harness.processes import run

pytestmark = pytest.mark.root

SERVICE_USER = 65532


def test_root_does_not_start_the_member_of_another_user(sandbox):
    """The start leaves no file that the owner could not use. After a chown, root may start it."""
    cluster = Cluster(sandbox, 1).start()
    [member] = cluster.members
    member.stop()
    run("chown", "--recursive", str(SERVICE_USER), member.data_dir)

    assert member.start().wait(60) == 2
    assert f"belongs to the user {SERVICE_USER}" in member.log()
    assert {path.stat().st_uid for path in member.data_dir.rglob("*")} == {SERVICE_USER}

    run("chown", "--recursive", "root", member.data_dir)
    cluster.start()
