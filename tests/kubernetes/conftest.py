"""The node that the cases share, and a release of the chart for each case."""

import secrets
import shutil

import pytest

from tests.harness.sandbox import Sandbox
from tests.kubernetes.node import Node
from tests.kubernetes.release import Release


@pytest.fixture(scope="package")
def node(request):
    """A running node. The cases of this directory run in its network."""
    earlier_failures = request.session.testsfailed
    with Sandbox() as sandbox:
        node = Node(sandbox)
        print(f"the logs are in {node.logs}")
        node.start()
        yield node
    if request.session.testsfailed == earlier_failures:
        shutil.rmtree(node.directory)


@pytest.fixture
def db(node, sandbox):
    """A release that is not installed yet, in a new namespace."""
    release = Release(node, sandbox, f"case-{secrets.token_hex(3)}")
    print(f"the logs are in {release.logs}")
    return release
