"""The cases of `run`. In each, the AWS CLI uploads a file. Then, with the same variables and files,
a member uploads a backup, and `tenure backup verify` restores it."""

import contextlib
import hashlib
import json
import os
import re
import socket
import sys
import tempfile
import time
from pathlib import Path

import amazon
import world
from world import KEYS, REGION, SILENT, STORE, WORK, eventually, shell

TENURE = os.environ["TENURE"]
PLAIN = "http://store.test"
PROXY = f"http://user:secret@{STORE}:3128"
DEAD_PROXY = f"http://{STORE}:1"
ROLE = "role_arn = arn:aws:iam::123456789012:role/backup\n"
NO_KEYS = dict.fromkeys(KEYS)
DEFAULTS = {
    **KEYS,
    "PATH": os.environ["PATH"],
    "AWS_REGION": REGION,
    "AWS_ENDPOINT_URL": "https://store.test",
    "AWS_CA_BUNDLE": WORK / "ca.crt",
    # Otherwise the instance's credentials would hide the failure of another source.
    "AWS_EC2_METADATA_DISABLED": "true",
}
minio = world.Minio()


def as_profile(keys):
    return "".join(f"{name.lower()} = {value}\n" for name, value in keys.items())


class Case:
    """`config` follows the header of the default profile, and `files` are below ~/.aws. A variable
    that is None is unset. `sees` must be in a DNS query or a relayed request of each program."""

    launcher = ""
    timeout_s = 20

    def __init__(self, config="", files=None, bucket="backups", sees="", **variables):
        self.home = Path(tempfile.mkdtemp(dir=WORK))
        self.url = f"s3://{bucket}/{self.home.name}"
        self.sees = sees
        variables = {**DEFAULTS, "HOME": self.home, "TENURE_BACKUP_URL": self.url, **variables}
        self.variables = {name: it for name, it in variables.items() if it is not None}
        for name, text in {"config": f"[default]\n{config}\n", **(files or {})}.items():
            self.write(name, text)

    def write(self, name, text):
        path = self.home / ".aws" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)

    def call(self, command, **options):
        return shell(f"{self.launcher} {command}", env=self.variables, **options).decode()

    def control(self, file="hosts"):
        self.call(f"aws s3 cp {file} {self.url}-control")

    @contextlib.contextmanager
    def member(self, flags="--backup-unencrypted --backup-interval 200ms"):
        command = f"{self.launcher} {TENURE} serve --data-dir {self.home}/data {flags}"
        process = world.spawn(self.home / "member", command, env=self.variables)
        try:
            yield
        finally:
            process.kill()
            process.wait()

    def await_log(self, text):
        def has_logged():
            log = (self.home / "member.log").read_text()
            assert text in log, f"the member has not logged '{text}': {log[-700:]}"

        eventually(has_logged, self.timeout_s)

    def back_up(self):
        with self.member():
            self.await_log("has uploaded a snapshot")
        self.call(f"{TENURE} backup verify")

    def run(self):
        for program in [self.control, self.back_up]:
            amazon.relayed.clear()
            Path("dns.log").write_text("")
            program()
            seen = Path("dns.log").read_text() + "\n".join(amazon.relayed)
            assert self.sees in seen, f"{program.__name__} has not sent '{self.sees}'"


class Refused(Case):
    """Both programs fail, and Tenure's error has the text `sees`."""

    def run(self):
        self.call(f"! AWS_MAX_ATTEMPTS=1 aws s3 cp hosts {self.url}")
        error = self.call(f"! {TENURE} backup list 2>&1")
        assert self.sees in error and "panic" not in error, error


class SilentAddress(Case):
    timeout_s = 90

    def control(self):
        host = self.variables["AWS_ENDPOINT_URL"].removeprefix("https://")
        first = socket.getaddrinfo(host, 443)[0][4][0]
        assert first in [SILENT, "2001:db8::2"], f"the first address is {first}"
        self.call(f"aws --cli-connect-timeout 3 s3 cp hosts {self.url}-control")


class SilentNameServer(Case):
    timeout_s = 60

    def run(self):
        world.use_name_servers(SILENT, STORE)
        try:
            super().run()
        finally:
            world.use_name_servers(STORE)


class SlowLink(Case):
    """One object takes more than a minute in each direction, since the member reads it back."""

    launcher = "nsenter --net=far"
    timeout_s = 240

    def run(self):
        values = [os.urandom(900_000) for _ in range(4)]
        Path("large").write_bytes(b"".join(values))
        self.control("large")
        del self.variables["TENURE_BACKUP_URL"]
        with self.member(""):
            for key, value in enumerate(values):
                eventually(lambda: self.call(f"{TENURE} put {key}", input=value))
        with self.member(f"--backup-unencrypted --backup-url {self.url}"):
            self.await_log("has uploaded a snapshot")
        log = (self.home / "member.log").read_text()
        assert "retrying" not in log, log
        assert int(re.search(r"uploaded a snapshot.*bytes=(\d+)", log)[1]) > 3_600_000, log


class Rotation(Case):
    """The store gets new keys and a new CA while a member runs."""

    def use(self, keys):
        self.write("rotating", "[default]\n" + as_profile(keys))
        output = dict(zip(["AccessKeyId", "SecretAccessKey"], keys.values()), Version=1)
        Path("rotating.json").write_text(json.dumps(output))

    def run(self):
        new_keys = {name: f"new-{value}" for name, value in KEYS.items()}
        self.use(KEYS)
        with self.member():
            self.await_log("has uploaded a snapshot")
            try:
                minio.restart(new_keys)
                self.use(new_keys)
                self.control()
                self.call(f"{TENURE} put after-rotation value")
                eventually(lambda: self.call(f"{TENURE} backup log | grep after-rotation"))
            finally:
                minio.restart(KEYS)


def endpoint_cases():
    for url in [
        "https://store.test:443",
        "HTTPS://Store.TEST/",
        "http://store.test:80",
        f"https://{STORE}",
        "https://[2001:db8::1]",
    ]:
        yield f"endpoint {url}", Case(AWS_ENDPOINT_URL=url)
    unset = {"AWS_ENDPOINT_URL": None}
    yield "endpoint of S3 alone", Case(AWS_ENDPOINT_URL=DEAD_PROXY, AWS_ENDPOINT_URL_S3=PLAIN)
    yield "endpoint in a profile", Case(
        f"endpoint_url = {PLAIN}", sees="store.test/backups/", **unset
    )
    services = f"services = own\n[services own]\ns3 =\n  endpoint_url = {PLAIN}"
    yield "endpoint in services", Case(services, sees="store.test/backups/", **unset)
    yield "endpoint, virtual-hosted", Case(
        "s3 =\n  addressing_style = virtual", sees="backups.store.test"
    )
    regional = f"{REGION}.amazonaws.com"
    ignored = {"AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "true"}
    yield "endpoint ignored", Case(sees=f"backups.s3.{regional}", **ignored)
    for name, host, options in [
        ("with an empty variable", f"backups.s3.{regional}", {"AWS_ENDPOINT_URL": ""}),
        ("by path", f"s3.{regional}", {"config": "s3 =\n  addressing_style = path"}),
        ("for a name with a dot", f"s3.{regional}", {"bucket": "with.dot"}),
        (
            "dual-stack",
            f"backups.s3.dualstack.{regional}",
            {"config": "use_dualstack_endpoint = true"},
        ),
        ("FIPS", f"backups.s3-fips.{regional}", {"AWS_USE_FIPS_ENDPOINT": "true"}),
        (
            "accelerated",
            "backups.s3-accelerate.amazonaws.com",
            {"config": "s3 =\n  use_accelerate_endpoint = true"},
        ),
        ("China", "backups.s3.cn-north-1.amazonaws.com.cn", {"AWS_REGION": "cn-north-1"}),
    ]:
        yield f"endpoint of Amazon, {name}", Case(sees=f" {host} ", **{**unset, **options})
    yield "bucket in another region", Case(AWS_ENDPOINT_URL=PLAIN, AWS_REGION="us-west-2")
    yield "bucket with object lock", Case(AWS_ENDPOINT_URL=PLAIN, bucket="locked")


def network_cases():
    hidden = {"AWS_ENDPOINT_URL": "https://hidden.test"}
    yield "proxy missing", Refused(sees="hidden.test", **hidden)
    yield "proxy for https", Case(HTTPS_PROXY=PROXY, HTTP_PROXY=DEAD_PROXY, **hidden)
    yield "proxy for http", Case(HTTP_PROXY=PROXY, AWS_ENDPOINT_URL="http://hidden.test")
    bare = PROXY.removeprefix("http://")
    yield "proxy in lower case, without a scheme", Case(
        https_proxy=bare, HTTPS_PROXY=DEAD_PROXY, **hidden
    )
    for exempt in ["other, .test", "store.test:443", "*"]:
        yield f"proxy except for {exempt}", Case(
            HTTPS_PROXY=DEAD_PROXY, NO_PROXY=exempt, AWS_ENDPOINT_URL="https://store.test:443"
        )
    yield "CA unknown", Refused(sees="AWS_CA_BUNDLE", AWS_CA_BUNDLE=None)
    yield "CA for another name", Refused(
        sees="alternative name", AWS_ENDPOINT_URL="https://a.b.store.test"
    )
    yield "CA in a profile", Case(f"ca_bundle = {WORK}/ca.crt", AWS_CA_BUNDLE=None)
    yield "CA of requests", Case(REQUESTS_CA_BUNDLE=WORK / "ca.crt", AWS_CA_BUNDLE=None)
    yield "silent IPv6 address", SilentAddress(AWS_ENDPOINT_URL="https://dual.test")
    yield "silent IPv4 address", SilentAddress(AWS_ENDPOINT_URL="https://twice.test")
    yield "silent name server", SilentNameServer()
    yield "slow link", SlowLink()


def credential_cases():
    def case(*arguments, **options):
        return Case(*arguments, **NO_KEYS, **options)

    keys = as_profile(KEYS)
    yield "credentials missing", Refused(sees="AWS_SHARED_CREDENTIALS_FILE", **NO_KEYS)
    yield "credentials of an unknown profile", Refused(sees="AWS_PROFILE", AWS_PROFILE="other")
    yield "credentials file", case(files={"credentials": f"[default]\n{keys}"})
    indented = f"[profile own]\n{keys}".replace("\n", "\r\n  ")
    yield "credentials in an indented profile", case(indented, AWS_PROFILE="own")
    profiles = f"[profile own]\n{keys}[profile other]"
    yield "credentials of AWS_DEFAULT_PROFILE", case(profiles, AWS_DEFAULT_PROFILE="own")
    yield "credentials of AWS_PROFILE first", case(
        profiles, AWS_PROFILE="own", AWS_DEFAULT_PROFILE="other"
    )
    export = "credential_process = aws configure export-credentials --profile 'own'"
    yield "credentials from a process", case(f"{export}\n{profiles}")

    role = f"{ROLE}source_profile = own\nduration_seconds = 1234\n{profiles}"
    yield "credentials of a role", case(
        role, sees="DurationSeconds=1234", AWS_ENDPOINT_URL_STS=PLAIN
    )
    proxied = {"AWS_ENDPOINT_URL": "https://Hidden.test:443/", "HTTPS_PROXY": PROXY}
    yield "credentials of a role, through a proxy", case(role, **proxied)
    web = {"AWS_WEB_IDENTITY_TOKEN_FILE": WORK / "web-token", "AWS_ROLE_ARN": amazon.WEB_ROLE}
    stale = keys.replace("first", "stale")
    yield "credentials of a web identity", case(
        stale, sees=f"sts.{REGION}", AWS_ENDPOINT_URL=None, **web
    )
    web = f"role_arn = {amazon.WEB_ROLE}\nweb_identity_token_file = {WORK}/web-token"
    yield "credentials of a web identity in a profile", case(web)

    yield "credentials of a task", case(
        AWS_CONTAINER_CREDENTIALS_RELATIVE_URI="/task", HTTP_PROXY=DEAD_PROXY
    )
    yield "credentials of a pod", case(
        AWS_CONTAINER_CREDENTIALS_FULL_URI="http://127.0.0.1/pod",
        AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=WORK / "pod-token",
    )
    yield "credentials of an instance", case(AWS_EC2_METADATA_DISABLED=None)
    sso = "sso_session = own\nsso_account_id = 123456789012\nsso_role_name = backup\n"
    sso += f"[sso-session own]\nsso_region = {REGION}\nsso_start_url = https://sso.test"
    login = json.dumps({"accessToken": amazon.TOKEN, "expiresAt": "2100-01-01T00:00:00Z"})
    cache = {f"sso/cache/{hashlib.sha1(b'own').hexdigest()}.json": login}
    yield "credentials of SSO", case(sso, cache, AWS_ENDPOINT_URL_SSO=PLAIN)

    yield "rotation of a file", Rotation(AWS_SHARED_CREDENTIALS_FILE="~/.aws/rotating", **NO_KEYS)
    yield "rotation of a process", Rotation(
        f"credential_process = cat {WORK}/rotating.json", **NO_KEYS
    )


def prepare():
    world.start_network()
    amazon.start()
    minio.restart(KEYS)
    lock = "ObjectLockEnabled=Enabled,Rule={DefaultRetention={Mode=COMPLIANCE,Days=1}}"
    Case().call(f"""
        aws s3 mb s3://backups
        aws s3 mb s3://with.dot
        aws s3api create-bucket --bucket locked --object-lock-enabled-for-bucket
        aws s3api put-object-lock-configuration --bucket locked --object-lock-configuration '{lock}'
    """)
    assume = f"aws sts assume-role --role-arn {ROLE.split()[-1]} --role-session-name test"
    amazon.issued.update(json.loads(Case().call(assume))["Credentials"])
    amazon.issued["Expiration"] = amazon.issued["Expiration"].replace("+00:00", "Z")


def main(patterns):
    cases = [*endpoint_cases(), *network_cases(), *credential_cases()]
    cases = [(name, case) for name, case in cases if any(it in name for it in patterns)]
    assert cases, "no case has such a name"
    prepare()
    failures = 0
    for name, case in cases:
        began = time.monotonic()
        try:
            case.run()
            print(f"ok: {name} ({time.monotonic() - began:.0f} s)")
        except AssertionError as error:
            failures += 1
            print(f"FAILED: {name}: {error}")
    print(f"{failures} of {len(cases)} cases have failed")
    return failures > 0


sys.exit(main(sys.argv[1:] or [""]))
