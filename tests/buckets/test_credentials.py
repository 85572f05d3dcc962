"""Tenure takes credentials from each source of the AWS CLI."""

import hashlib
import json

import pytest

from tests.buckets.amazon import PLAIN_ENDPOINT, ROLE, TOKEN, WEB_ROLE
from tests.buckets.network import DEAD_PROXY, PROXY
from tests.buckets.store import KEYS, REGION
from tests.buckets.world import BACKUP_FLAGS, UPLOADED
from tests.harness.waiting import eventually

pytestmark = pytest.mark.root


def as_profile(keys):
    return "".join(f"{name.lower()} = {value}\n" for name, value in keys.items())


OWN_PROFILE = f"[profile own]\n{as_profile(KEYS)}"
PROFILES = f"{OWN_PROFILE}[profile other]"
ASSUMED_ROLE = f"role_arn = {ROLE}\nsource_profile = own\nduration_seconds = 1234\n{PROFILES}"


@pytest.fixture
def machine(machine):
    """A machine without keys in its variables."""
    machine.configure(**dict.fromkeys(KEYS))
    return machine


def test_missing_credentials(machine):
    """The error says where credentials can be."""
    machine.assert_both_fail("AWS_SHARED_CREDENTIALS_FILE")


def test_unknown_profile(machine):
    """An unknown profile is an error, even with keys in the variables."""
    machine.configure(AWS_PROFILE="other", **KEYS)
    machine.assert_both_fail("AWS_PROFILE")


def test_credentials_file(machine):
    """The keys are in ~/.aws/credentials."""
    machine.write("credentials", f"[default]\n{as_profile(KEYS)}")
    machine.assert_both_upload()


def test_indented_profile(machine):
    """The lines of a profile are indented, and end with CRLF."""
    machine.configure(OWN_PROFILE.replace("\n", "\r\n  "), AWS_PROFILE="own")
    machine.assert_both_upload()


@pytest.mark.parametrize(
    "variables",
    [{"AWS_DEFAULT_PROFILE": "own"}, {"AWS_PROFILE": "own", "AWS_DEFAULT_PROFILE": "other"}],
    ids=["alone", "overridden"],
)
def test_default_profile_variable(machine, variables):
    """AWS_DEFAULT_PROFILE selects a profile, unless AWS_PROFILE does."""
    machine.configure(PROFILES, **variables)
    machine.assert_both_upload()


def test_credential_process(machine):
    """A command with a quoted argument prints the keys."""
    command = "aws configure export-credentials --profile 'own'"
    machine.configure(f"credential_process = {command}\n{PROFILES}")
    machine.assert_both_upload()


def test_assumed_role(machine):
    """A role is assumed at the endpoint for STS, with the profile's duration."""
    machine.configure(ASSUMED_ROLE, AWS_ENDPOINT_URL_STS=PLAIN_ENDPOINT)
    machine.assert_both_upload(sending="DurationSeconds=1234")


def test_assumed_role_through_a_proxy(machine):
    """The request to STS also uses the proxy."""
    machine.configure(ASSUMED_ROLE, AWS_ENDPOINT_URL="https://Hidden.test:443/", HTTPS_PROXY=PROXY)
    machine.assert_both_upload()


def test_web_identity_in_variables(world, machine):
    """A web identity takes precedence over stale keys in the profile, and uses the region's STS."""
    machine.configure(
        as_profile(dict.fromkeys(KEYS, "stale")),
        AWS_ENDPOINT_URL=None,
        AWS_ROLE_ARN=WEB_ROLE,
        AWS_WEB_IDENTITY_TOKEN_FILE=machine.write("token", world.amazon.web_token()),
    )
    machine.assert_both_upload(sending=f"sts.{REGION}")


def test_web_identity_in_a_profile(world, machine):
    """The profile names the role and the token's file."""
    token = machine.write("token", world.amazon.web_token())
    machine.configure(f"role_arn = {WEB_ROLE}\nweb_identity_token_file = {token}")
    machine.assert_both_upload()


def test_ecs_task(machine):
    """The container agent is reached without the proxy."""
    machine.configure(AWS_CONTAINER_CREDENTIALS_RELATIVE_URI="/task", HTTP_PROXY=DEAD_PROXY)
    machine.assert_both_upload()


def test_eks_pod(machine):
    """The pod's agent gets the token from a file."""
    machine.configure(
        AWS_CONTAINER_CREDENTIALS_FULL_URI="http://127.0.0.1/pod",
        AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=machine.write("token", TOKEN),
    )
    machine.assert_both_upload()


def test_ec2_instance(machine):
    """The instance metadata service provides the keys, and requires a session token."""
    machine.configure(AWS_EC2_METADATA_DISABLED=None)
    machine.assert_both_upload()


def test_sso(machine):
    """The token that `aws sso login` caches is exchanged for keys."""
    login = {"accessToken": TOKEN, "expiresAt": "2100-01-01T00:00:00Z"}
    machine.write(f"sso/cache/{hashlib.sha1(b'own').hexdigest()}.json", json.dumps(login))
    machine.configure(
        "sso_session = own\nsso_account_id = 123456789012\nsso_role_name = backup\n"
        f"[sso-session own]\nsso_region = {REGION}\nsso_start_url = https://sso.test",
        AWS_ENDPOINT_URL_SSO=PLAIN_ENDPOINT,
    )
    machine.assert_both_upload()


def provide_by_file(machine, keys):
    machine.write("rotating", f"[default]\n{as_profile(keys)}")
    machine.configure(AWS_SHARED_CREDENTIALS_FILE="~/.aws/rotating")


def provide_by_process(machine, keys):
    key_id, secret = keys.values()
    text = json.dumps({"Version": 1, "AccessKeyId": key_id, "SecretAccessKey": secret})
    machine.configure(f"credential_process = cat {machine.write('rotating.json', text)}")


@pytest.mark.parametrize("provide", [provide_by_file, provide_by_process], ids=["file", "process"])
def test_rotation(sandbox, world, machine, provide):
    """The backup continues when the store gets new keys and a new CA while a member runs."""
    provide(machine, KEYS)
    member = machine.member()
    member.start(*BACKUP_FLAGS).wait_for_log(UPLOADED, 20)

    new_keys = {name: f"new-{value}" for name, value in KEYS.items()}
    sandbox.callback(world.store.start, KEYS)
    world.store.start(new_keys)
    provide(machine, new_keys)
    machine.upload_with_cli()
    member.ctl("put", "after-rotation", "value")
    eventually(
        "the backup has the write",
        lambda: "after-rotation" in machine.tenure("backup", "log").stdout,
        seconds=60,
        interval=0.5,
    )
