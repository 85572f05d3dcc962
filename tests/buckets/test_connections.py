"""Tenure handles proxies, CAs and bad networks as the AWS CLI does."""

import functools
import os
import re

import pytest

from tests.buckets.network import DEAD_PROXY, PROXY, SILENT, SILENT_IPV6, STORE
from tests.buckets.world import UPLOADED
from tests.harness.processes import output
from tests.harness.waiting import eventually

pytestmark = pytest.mark.root


def test_missing_proxy(machine):
    """The error names the host that only the proxy can resolve."""
    machine.configure(AWS_ENDPOINT_URL="https://hidden.test")
    machine.assert_both_fail("hidden.test")


@pytest.mark.parametrize(
    ("scheme", "variables"),
    [
        ("https", {"HTTPS_PROXY": PROXY, "HTTP_PROXY": DEAD_PROXY}),
        ("http", {"HTTP_PROXY": PROXY}),
        ("https", {"https_proxy": PROXY.removeprefix("http://"), "HTTPS_PROXY": DEAD_PROXY}),
    ],
    ids=["https", "http", "lower-case-without-scheme"],
)
def test_proxy(machine, scheme, variables):
    """Requests go through the proxy for the endpoint's scheme, with its password."""
    machine.configure(AWS_ENDPOINT_URL=f"{scheme}://hidden.test", **variables)
    machine.assert_both_upload()


@pytest.mark.parametrize(
    "hosts", ["other, .test", "store.test:443", "*"], ids=["domain", "port", "all"]
)
def test_no_proxy(machine, hosts):
    """NO_PROXY exempts the endpoint from the proxy."""
    machine.configure(
        AWS_ENDPOINT_URL="https://store.test:443", HTTPS_PROXY=DEAD_PROXY, NO_PROXY=hosts
    )
    machine.assert_both_upload()


def test_unknown_ca(machine):
    """The error names the variable for a private CA."""
    machine.configure(AWS_CA_BUNDLE=None)
    machine.assert_both_fail("AWS_CA_BUNDLE")


def test_certificate_for_another_name(machine):
    """A certificate of the right CA is refused unless it covers the host."""
    machine.configure(AWS_ENDPOINT_URL="https://a.b.store.test")
    machine.assert_both_fail("alternative name")


def test_ca_in_a_profile(world, machine):
    """The setting ca_bundle names the CA."""
    machine.configure(f"ca_bundle = {world.store.ca}", AWS_CA_BUNDLE=None)
    machine.assert_both_upload()


def test_ca_of_requests(world, machine):
    """REQUESTS_CA_BUNDLE names the CA."""
    machine.configure(REQUESTS_CA_BUNDLE=world.store.ca, AWS_CA_BUNDLE=None)
    machine.assert_both_upload()


@pytest.mark.parametrize(
    ("host", "first"), [("dual.test", SILENT_IPV6), ("twice.test", SILENT)], ids=["ipv6", "ipv4"]
)
def test_silent_address(machine, host, first):
    """If the endpoint's first address drops all packets, the second is used."""
    assert output("getent", "ahosts", host).split()[0] == first
    machine.configure(AWS_ENDPOINT_URL=f"https://{host}")
    machine.upload_with_cli("--cli-connect-timeout=3")
    machine.back_up(seconds=90)


def test_silent_name_server(sandbox, world, machine):
    """If the first name server drops all packets, the second is used."""
    world.network.use_name_servers(SILENT, STORE)
    sandbox.callback(world.network.use_name_servers, STORE)
    machine.upload_with_cli()
    machine.back_up(seconds=60)


def test_slow_link(world, machine):
    """An object that takes more than a minute to upload, and to read back, needs no retry."""
    values = [os.urandom(900_000) for _ in range(4)]
    machine.launcher = world.network.behind_slow_link
    machine.upload_with_cli(data=b"".join(values))

    machine.configure(TENURE_BACKUP_URL=None)
    member = machine.member()
    member.start()
    put = functools.partial(machine.tenure, "put", f"--endpoints={member.url}", text=False)
    for key, value in enumerate(values):
        eventually("the member accepts a write", functools.partial(put, key, input=value))
    member.kill()

    member.start("--backup-unencrypted", f"--backup-url={machine.url}").wait_for_log(UPLOADED, 240)
    assert "retrying" not in member.log()
    assert int(re.search(rf"{UPLOADED}.*bytes=(\d+)", member.log())[1]) > 3_600_000
