"""Backups to MinIO with the variables and files of the AWS CLI, which is the control.

In most cases, the CLI uploads a file. Then, with the same settings, a member uploads a backup, and
`tenure backup verify` restores it. Everything runs in a network without a route to the outside.
"""

import pytest

from tests.buckets.world import Machine, World


@pytest.fixture(scope="module")
def world(module_sandbox):
    return World(module_sandbox)


@pytest.fixture
def machine(sandbox, world):
    """A machine with settings that work, for the case to change."""
    return Machine(sandbox, world)
