"""Alerts fire before each limit at which puts are refused, and a member follows its cgroup."""

import base64
import os
import time

import pytest
import requests

from tests.harness.cluster import Cluster, server_command
from tests.harness.namespaces import private_mounts
from tests.harness.processes import run
from tests.harness.waiting import eventually
from tests.limits.alerts import STOCK_ALERT, check_alerts

MIB = 1 << 20
CLIENTS_LIMIT = 'tenure_queue_limit_bytes{queue="clients"}'
INDEX_LIMIT = "tenure_index_limit_bytes"
UNSAVED_BYTES = 'tenure_memory_bytes{part="unsaved"}'
DISK_ALERTS = [STOCK_ALERT, "TenureDiskNearlyUsed"]


class FakeCgroups:
    """Files that replace the kernel's, which has the memory controller in only one version."""

    def __init__(self, sandbox, membership):
        self.directory = sandbox.path / "cgroups"
        self.directory.mkdir()
        self.move_to(membership)

    def server_command(self):
        """Returns the command that starts a member which sees these files."""
        script = 'mount --bind "$0" /sys/fs/cgroup; mount --bind "$0/membership" /proc/$$/cgroup'
        launcher = ["unshare", "--mount", "sh", "-ec", f'{script}; exec "$@"', self.directory]
        return launcher + server_command("tenure")

    def move_to(self, membership):
        """Sets the content of /proc/self/cgroup."""
        (self.directory / "membership").write_text(f"{membership}\n")

    def write(self, name, value):
        """Replaces a file below /sys/fs/cgroup atomically."""
        draft = self.directory / f"{name}.new"
        draft.parent.mkdir(parents=True, exist_ok=True)
        draft.write_text(f"{value}\n")
        draft.rename(self.directory / name)


@pytest.fixture
def volume(sandbox):
    """An empty volume of 256 MiB and 1,000 inodes."""
    path = sandbox.path / "volume"
    path.mkdir()
    sandbox.enter_context(private_mounts())
    run("mount", "-t", "tmpfs", "-o", "size=256m,nr_inodes=1000", "none", path)
    return path


def put(member, key_bytes=10, value_bytes=10):
    """Puts a random key with a random value, and returns the HTTP response."""
    sizes = {"key": key_bytes, "value": value_bytes}
    body = {name: base64.b64encode(os.urandom(size)).decode() for name, size in sizes.items()}
    return requests.post(f"{member.url}/v3/kv/put", json=body, timeout=60)


def start_without_alerts(sandbox, *flags, command=None):
    [member] = Cluster(sandbox, 1, *flags, command=command).start().members
    assert put(member).ok
    check_alerts(sandbox, member.metrics(), [])
    return member


def fill(member, **sizes):
    """Puts keys until that is refused. Returns the metrics from before the last accepted put."""
    previous = latest = member.metrics()
    for _ in range(1000):
        response = put(member, **sizes)
        if not response.ok:
            break
        previous, latest = latest, member.metrics()
    assert "database space exceeded" in response.text
    return previous


def test_alerts_fire_before_the_quota_is_used(sandbox):
    """etcd's stock alert and Tenure's own fire before --quota-backend-bytes refuses a put."""
    member = start_without_alerts(sandbox, "--quota-backend-bytes=4000000")
    metrics = fill(member, value_bytes=100_000)
    check_alerts(sandbox, metrics, [STOCK_ALERT, "TenureQuotaNearlyUsed"])


@pytest.mark.root
def test_alerts_fire_before_the_data_volume_is_full(sandbox, volume):
    """Without a quota, the alerts fire before puts have filled the volume."""
    member = start_without_alerts(sandbox, f"--data-dir={volume}/data", "--quota-backend-bytes=-1")
    check_alerts(sandbox, fill(member, value_bytes=1_000_000), DISK_ALERTS)


@pytest.mark.root
def test_alerts_fire_before_the_log_volume_is_full(sandbox, volume):
    """Another program takes most of the free space on the volume of --wal-dir."""
    member = start_without_alerts(sandbox, f"--wal-dir={volume}/log")
    run("fallocate", "--length=120M", volume / "other")
    metrics = member.metrics()
    assert put(member).ok
    check_alerts(sandbox, metrics, DISK_ALERTS)


@pytest.mark.root
def test_alerts_fire_before_the_inodes_are_used(sandbox, volume):
    """Another program takes most of the inodes of the data volume."""
    member = start_without_alerts(sandbox, f"--data-dir={volume}/data")
    for number in range(950):
        (volume / str(number)).touch()
    metrics = member.metrics()
    assert put(member).ok
    check_alerts(sandbox, metrics, DISK_ALERTS)


@pytest.mark.root
@pytest.mark.parametrize(
    ("membership", "limit_file"),
    [
        pytest.param("4:memory:/pod/member", "memory/pod/member/memory.limit_in_bytes", id="v1"),
        pytest.param("0::/pod/member", "pod/memory.max", id="v2"),
    ],
)
def test_the_memory_budget_follows_the_cgroup(sandbox, membership, limit_file):
    """The alerts fire before the memory limit refuses a put, and a new limit takes effect."""
    cgroups = FakeCgroups(sandbox, membership)
    cgroups.write(limit_file, 24 * MIB)
    member = start_without_alerts(sandbox, command=cgroups.server_command())
    metrics = fill(member, key_bytes=200_000)
    check_alerts(sandbox, metrics, [STOCK_ALERT, "TenureMemoryNearlyUsed"])

    cgroups.write(limit_file, 768 * MIB)
    eventually("puts are accepted again", lambda: put(member).ok)
    assert member.metrics()[CLIENTS_LIMIT] == 96 * MIB
    for _ in range(3):
        assert put(member, value_bytes=1_000_000).ok
    assert member.metrics()[UNSAVED_BYTES] > 0

    cgroups.write(limit_file, 21 * MIB)
    eventually("the index's limit is lowered", lambda: member.metrics()[INDEX_LIMIT] == 14 * MIB)
    eventually("unsaved values leave the memory", lambda: member.metrics()[UNSAVED_BYTES] == 0)
    assert member.metrics()[CLIENTS_LIMIT] == 64 * MIB
    assert "database space exceeded" in put(member).text


@pytest.mark.root
def test_throttling_is_measured_in_a_new_cgroup(sandbox):
    """A running member is moved to a cgroup with a CPU quota, and reports the delay."""
    cgroups = FakeCgroups(sandbox, "0::/free")
    member = Cluster(sandbox, 3, command=cgroups.server_command()).start().members[0]
    cgroups.move_to("0::/throttled")

    def is_delayed():
        cgroups.write("throttled/cpu.stat", f"throttled_usec {time.time_ns() // 1000}")
        put(member)
        return member.metrics().get("tenure_scheduling_delay_seconds", 0) >= 0.02

    eventually("the throttling is measured", is_delayed)
