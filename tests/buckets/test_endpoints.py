"""Tenure finds a bucket's endpoint as the AWS CLI does."""

import pytest

from tests.buckets.amazon import PLAIN_ENDPOINT
from tests.buckets.network import DEAD_PROXY, STORE, STORE_IPV6
from tests.buckets.store import REGION

pytestmark = pytest.mark.root

REGIONAL = f"{REGION}.amazonaws.com"


@pytest.mark.parametrize(
    "url",
    [
        pytest.param("https://store.test:443", id="default-port"),
        pytest.param("HTTPS://Store.TEST/", id="upper-case"),
        pytest.param("http://store.test:80", id="http"),
        pytest.param(f"https://{STORE}", id="ipv4"),
        pytest.param(f"https://[{STORE_IPV6}]", id="ipv6"),
    ],
)
def test_endpoint_in_a_variable(machine, url):
    """AWS_ENDPOINT_URL accepts each spelling of a URL."""
    machine.configure(AWS_ENDPOINT_URL=url)
    machine.assert_both_upload()


def test_endpoint_of_s3_alone(machine):
    """AWS_ENDPOINT_URL_S3 takes precedence over AWS_ENDPOINT_URL."""
    machine.configure(AWS_ENDPOINT_URL=DEAD_PROXY, AWS_ENDPOINT_URL_S3=PLAIN_ENDPOINT)
    machine.assert_both_upload()


@pytest.mark.parametrize(
    "section", ["", "services = own\n[services own]\ns3 =\n  "], ids=["profile", "services"]
)
def test_endpoint_in_the_config_file(machine, section):
    """A profile names the endpoint, directly or in its section of services."""
    machine.configure(f"{section}endpoint_url = {PLAIN_ENDPOINT}", AWS_ENDPOINT_URL=None)
    machine.assert_both_upload(sending="store.test/backups/")


def test_virtual_hosted_style(machine):
    """A profile can put the bucket into the host name of a custom endpoint."""
    machine.configure("s3 =\n  addressing_style = virtual")
    machine.assert_both_upload(sending="backups.store.test")


def test_ignored_endpoint(machine):
    """AWS_IGNORE_CONFIGURED_ENDPOINT_URLS selects Amazon in spite of AWS_ENDPOINT_URL."""
    machine.configure(AWS_IGNORE_CONFIGURED_ENDPOINT_URLS="true")
    machine.assert_both_upload(sending=f"backups.s3.{REGIONAL}")


AMAZON_HOSTS = {
    "empty-variable": ({"AWS_ENDPOINT_URL": ""}, f"backups.s3.{REGIONAL}"),
    "path-style": ({"config": "s3 =\n  addressing_style = path"}, f"s3.{REGIONAL}"),
    "dual-stack": ({"config": "use_dualstack_endpoint = true"}, f"backups.s3.dualstack.{REGIONAL}"),
    "fips": ({"AWS_USE_FIPS_ENDPOINT": "true"}, f"backups.s3-fips.{REGIONAL}"),
    "accelerated": (
        {"config": "s3 =\n  use_accelerate_endpoint = true"},
        "backups.s3-accelerate.amazonaws.com",
    ),
    "china": ({"AWS_REGION": "cn-north-1"}, "backups.s3.cn-north-1.amazonaws.com.cn"),
}


@pytest.mark.parametrize(("settings", "host"), AMAZON_HOSTS.values(), ids=AMAZON_HOSTS.keys())
def test_endpoint_of_amazon(machine, settings, host):
    """Without a custom endpoint, the settings select one of Amazon's hosts."""
    machine.configure(**{"AWS_ENDPOINT_URL": None} | settings)
    machine.assert_both_upload(sending=f" {host} ")


def test_bucket_with_a_dot(machine):
    """The bucket goes into the path, because Amazon's wildcard certificate covers one label."""
    machine.bucket = "with.dot"
    machine.configure(AWS_ENDPOINT_URL=None)
    machine.assert_both_upload(sending=f" s3.{REGIONAL} ")


def test_bucket_in_another_region(machine):
    """A redirect corrects a wrong AWS_REGION."""
    machine.configure(AWS_ENDPOINT_URL=PLAIN_ENDPOINT, AWS_REGION="us-west-2")
    machine.assert_both_upload()


def test_bucket_with_object_lock(machine):
    """Uploads have the checksum that object lock requires."""
    machine.bucket = "locked"
    machine.configure(AWS_ENDPOINT_URL=PLAIN_ENDPOINT)
    machine.assert_both_upload()
