"""The network of each case."""

import pytest

from tests.networks.network import Network


@pytest.fixture
def network(sandbox, system):
    """A network whose machines run Tenure, and one whose machines run etcd as the control."""
    return Network(sandbox, system)


@pytest.fixture
def tenure_network(sandbox):
    """A network for behaviour that etcd does not have."""
    return Network(sandbox, "tenure")
