"""The responses of etcd that the tests of server/store expect."""

import pytest

from tests.etcd.vectors import record
from tests.harness.processes import ROOT, run

VECTORS = sorted((ROOT / "server/store/tests/vectors").iterdir())


@pytest.mark.control
@pytest.mark.parametrize("vector", VECTORS, ids=lambda path: path.name)
def test_etcd_still_gives_the_recorded_responses(sandbox, vector):
    """Replaying a test vector of the store at etcd reproduces the file."""
    replayed = sandbox.path / "replayed"
    record(sandbox, "-replay", vector, "-out", replayed)
    run("diff", vector, replayed)
