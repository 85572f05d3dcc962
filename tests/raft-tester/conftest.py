import re
import shutil

import pytest

from tests.harness import programs

from .tester import RaftTester


@pytest.fixture
def reports(request):
    """The directory for the case's reports, which are kept until its next run."""
    name = re.sub(r"[^\w.]+", "-", request.node.name).strip("-")
    directory = programs.TARGET / "raft-reports" / name
    shutil.rmtree(directory, ignore_errors=True)
    return directory


@pytest.fixture
def tester(sandbox, reports, quick):
    # The nodes are killed, so they cannot remove their own temporary directories. They run in
    # lockstep, which more threads and unbuffered output would only slow down.
    env = {"TMPDIR": sandbox.path, "GOMAXPROCS": 1, "PYTHONUNBUFFERED": ""}
    return RaftTester([f"--reports={reports}"], env, quick)
