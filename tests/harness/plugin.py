"""The fixtures and the options that all scenarios share."""

import inspect
import os
import random
import signal

import pytest

from tests.harness.cluster import Cluster
from tests.harness.sandbox import Sandbox
from tests.harness.zookeeper import zookeeper_servers


@pytest.fixture
def sandbox():
    """A temporary directory, and the owner of the case's ports and processes."""
    with Sandbox() as sandbox:
        yield sandbox


@pytest.fixture(scope="module")
def module_sandbox():
    """A sandbox for servers that the cases of one file share."""
    with Sandbox() as sandbox:
        yield sandbox


@pytest.fixture
def cluster(sandbox):
    """Three running members of Tenure with default flags."""
    return Cluster(sandbox).start()


@pytest.fixture(params=["tenure", pytest.param("etcd", marks=pytest.mark.control)])
def system(request):
    """Runs the case with "tenure", and with "etcd" as the control."""
    return request.param


@pytest.fixture(params=["tenure", pytest.param("zookeeper", marks=pytest.mark.control)])
def zookeeper_system(request):
    """Runs the case with "tenure", and with "zookeeper" as the control."""
    return request.param


@pytest.fixture
def ensemble(sandbox, zookeeper_system):
    """Three running servers of ZooKeeper's protocol: Tenure, and ZooKeeper as the control."""
    return zookeeper_servers(sandbox, zookeeper_system).start()


@pytest.fixture
def seed(request):
    """The first seed of a randomized case."""
    seed = request.config.getoption("seed")
    print(f"to repeat this run, pass --seed={seed}")
    return seed


@pytest.fixture
def quick(request):
    """Whether a long case should use few rounds or seconds."""
    return request.config.getoption("quick")


def pytest_addoption(parser):
    group = parser.getgroup("tenure")
    group.addoption("--list", action="store_true", help="list the selected cases")
    group.addoption("--quick", action="store_true", help="shorten the long cases")
    fresh = random.randrange(1, 2**30)
    group.addoption("--seed", type=int, default=fresh, help="first seed (default: a fresh one)")


def pytest_configure(config):
    # Servers and clients read flags from these variables, and refuse a flag that is set twice.
    for name in list(os.environ):
        if name.startswith(("ETCD_", "ETCDCTL_", "TENURE_")):
            del os.environ[name]
    # A terminated run must also stop its processes.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)


def pytest_runtestloop(session):
    if not session.config.getoption("list") or session.testsfailed:
        return None
    previous = None
    for item in session.items:
        if item.function is not previous:
            summary = (inspect.getdoc(item.function) or "").partition("\n")[0]
            print(f"\n# {summary}" if summary else "")
        print(item.nodeid + ("  (needs root)" if item.get_closest_marker("root") else ""))
        previous = item.function
    return True


def pytest_runtest_setup(item):
    # Skipping would let a suite pass without having tested anything.
    if item.get_closest_marker("root") and os.geteuid() != 0:
        pytest.fail("this case needs root; leave out such cases with -m 'not root'", pytrace=False)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    report = yield
    if report.failed:
        for sandbox in Sandbox.active:
            report.sections += sandbox.log_tails().items()
    return report
