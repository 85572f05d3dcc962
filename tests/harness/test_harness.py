"""Tests of the harness itself."""

import socket
import sys
from pathlib import Path

import pytest

from tests.harness.cluster import Cluster
from tests.harness.namespaces import private_mounts, private_network
from tests.harness.processes import ProcessExited, output, run
from tests.harness.sandbox import Sandbox, repeating
from tests.harness.waiting import eventually


def test_a_sandbox_leaves_no_process_or_file():
    with Sandbox() as sandbox:
        parent = sandbox.start("parent", "sh", "-c", "sleep 600 & echo $!; wait")
        child = Path("/proc", eventually("the child runs", parent.log).strip())
        assert (child / "exe").exists()
    eventually("the child has exited", lambda: not (child / "exe").exists(), seconds=10)
    assert not sandbox.path.exists()


def test_the_children_of_a_finished_process_are_killed(sandbox):
    child = sandbox.start("parent", "sh", "-c", "sleep 600 & echo $!").finish().strip()
    eventually("the child has exited", lambda: not Path(f"/proc/{child}/exe").exists(), seconds=10)


def test_concurrent_runs_get_different_ports(sandbox):
    ours = {sandbox.port() for _ in range(300)}
    script = """if True:
        from tests.harness.sandbox import Sandbox
        with Sandbox() as sandbox:
            print(*(sandbox.port() for _ in range(300)))
    """
    theirs = set(map(int, output(sys.executable, "-c", script).split()))
    assert len(ours | theirs) == 600


def test_a_member_that_exits_fails_the_case_at_once(sandbox):
    cluster = Cluster(sandbox, 2)
    cluster.members[1].flags = ["--no-such-flag"]
    with pytest.raises(ProcessExited, match="no-such-flag"):
        cluster.start()


def test_an_error_in_the_background_fails_the_case():
    with pytest.raises(AssertionError, match="exit status 1"), repeating(lambda: run("false")):
        pass


def test_an_empty_selection_fails():
    result = run("tests/run", __file__, "-k", "no_such_case", check=False)
    assert result.returncode == pytest.ExitCode.NO_TESTS_COLLECTED


@pytest.mark.root
def test_namespaces_end_with_their_block(sandbox):
    devices = socket.if_nameindex()
    with private_network(), private_mounts():
        run("ip", "link", "add", "private", "type", "bridge")
        run("mount", "-t", "tmpfs", "tmpfs", sandbox.path)
        assert sandbox.path.is_mount()
    assert socket.if_nameindex() == devices
    assert not sandbox.path.is_mount()
