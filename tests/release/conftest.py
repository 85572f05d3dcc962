"""These cases test the output of `packaging/release`, on an x86-64 machine.

DIST names its directory, which is target/dist by default. They do not use TENURE.
"""

import os
from pathlib import Path

import pytest

from tests.harness import programs
from tests.release.downloads import MACHINES, Downloads


@pytest.fixture(scope="module")
def dist():
    directory = Path(os.environ.get("DIST", programs.TARGET / "dist")).resolve()
    if not (directory / "SHA256SUMS").exists():
        pytest.fail(f"no release in {directory}: run packaging/release, or set DIST", pytrace=False)
    return directory


@pytest.fixture(scope="module")
def amd64(dist, module_sandbox):
    return Downloads(dist, "amd64", module_sandbox.path)


@pytest.fixture(scope="module")
def arm64(dist, module_sandbox):
    return Downloads(dist, "arm64", module_sandbox.path)


@pytest.fixture(params=MACHINES)
def downloads(request):
    """Runs the case with the files of each architecture."""
    return request.getfixturevalue(request.param)


@pytest.fixture(autouse=True)
def released_binary(amd64, monkeypatch):
    """Makes the harness use the archive's binary, both for members and for client commands."""
    monkeypatch.setattr(programs, "tenure", lambda: amd64.binary)
