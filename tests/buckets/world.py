"""The servers of this suite, and a machine on which the AWS CLI and Tenure use them."""

import contextlib
import json
import os

from tests.buckets.amazon import ROLE, Amazon
from tests.buckets.network import Network
from tests.buckets.store import KEYS, REGION, Store
from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import run

UPLOADED = "has uploaded a snapshot"
BACKUP_FLAGS = ["--backup-unencrypted", "--backup-interval=200ms"]


class World:
    """The private network and its servers, with the buckets `backups`, `with.dot` and `locked`."""

    def __init__(self, sandbox):
        # Nothing can be installed once the network exists.
        programs.tenure()
        programs.debian("openssl")
        self.cli_directory = programs.conda("awscli=2.36.47")
        self.store = Store(sandbox)

        self.network = Network(sandbox)
        self.amazon = Amazon(sandbox, self.store.ca)
        self.store.start(KEYS)
        administrator = Machine(sandbox, self)
        self._create_buckets(administrator)
        self._issue_credentials(administrator)

    @contextlib.contextmanager
    def expecting(self, text):
        """Asserts that a DNS query or a relayed request during the block contains the text."""
        self.amazon.relayed.clear()
        offset = len(self.network.name_server.log())
        yield
        seen = self.network.name_server.log()[offset:] + "\n".join(self.amazon.relayed)
        assert text in seen, f"{text!r} was not sent:\n{seen}"

    def _create_buckets(self, machine):
        lock = "ObjectLockEnabled=Enabled,Rule={DefaultRetention={Mode=COMPLIANCE,Days=1}}"
        s3api = ["aws", "s3api"]
        machine.run("aws", "s3", "mb", "s3://backups")
        machine.run("aws", "s3", "mb", "s3://with.dot")
        machine.run(*s3api, "create-bucket", "--bucket=locked", "--object-lock-enabled-for-bucket")
        options = ["--bucket=locked", "--object-lock-configuration", lock]
        machine.run(*s3api, "put-object-lock-configuration", *options)

    def _issue_credentials(self, machine):
        command = ["aws", "sts", "assume-role", f"--role-arn={ROLE}", "--role-session-name=test"]
        issued = json.loads(machine.run(*command).stdout)["Credentials"]
        self.amazon.issued = issued | {"Expiration": issued["Expiration"].replace("+00:00", "Z")}


class Machine:
    """The variables and the files in ~/.aws that the AWS CLI and Tenure both get."""

    def __init__(self, sandbox, world):
        self.sandbox = sandbox
        self.world = world
        self.bucket = "backups"
        # A prefix for all commands.
        self.launcher = []
        self.variables = KEYS | {
            "PATH": f"{world.cli_directory}:{os.environ['PATH']}",
            "HOME": sandbox.path,
            "AWS_REGION": REGION,
            "AWS_ENDPOINT_URL": "https://store.test",
            "AWS_CA_BUNDLE": world.store.ca,
            # Otherwise the instance's credentials would hide the failure of another source.
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        self.configure()

    @property
    def url(self):
        return f"s3://{self.bucket}/{self.sandbox.path.name}"

    def configure(self, config="", **variables):
        """Writes `config` after the default profile's header. Sets variables; None unsets one."""
        self.write("config", f"[default]\n{config}\n")
        self.variables |= variables

    def write(self, name, text):
        return self.sandbox.write(f".aws/{name}", text)

    def command(self, *words):
        """Returns a command line that runs a program with only this machine's variables."""
        variables = {"TENURE_BACKUP_URL": self.url} | self.variables
        assignments = [f"{name}={it}" for name, it in variables.items() if it is not None]
        return [*self.launcher, "env", "--ignore-environment", *assignments, *words]

    def run(self, *words, **options):
        return run(*self.command(*words), **options)

    def tenure(self, *arguments, **options):
        return self.run(programs.tenure(), *arguments, **options)

    def member(self):
        """Returns a member on this machine, which does not run yet."""
        return Cluster(self.sandbox, 1, command=self.command(programs.tenure(), "serve")).members[0]

    def upload_with_cli(self, *flags, data=b"control", **options):
        path = self.sandbox.path / "control"
        path.write_bytes(data)
        return self.run("aws", *flags, "s3", "cp", path, f"{self.url}-control", **options)

    def back_up(self, seconds=20):
        """Lets a member upload a snapshot, and restores it with `tenure backup verify`."""
        member = self.member()
        member.start(*BACKUP_FLAGS).wait_for_log(UPLOADED, seconds)
        member.kill()
        self.tenure("backup", "verify")

    def assert_both_upload(self, sending=""):
        """The CLI and Tenure succeed. Each has `sending` in a DNS query or a relayed request."""
        with self.world.expecting(sending):
            self.upload_with_cli()
        with self.world.expecting(sending):
            self.back_up()

    def assert_both_fail(self, message):
        """The CLI and Tenure fail, and Tenure's error contains the message."""
        result = self.tenure("backup", "list", check=False)
        assert result.returncode != 0, "Tenure has succeeded"
        assert message in result.stderr and "panic" not in result.stderr, result.stderr
        self.variables["AWS_MAX_ATTEMPTS"] = 1
        assert self.upload_with_cli(check=False).returncode != 0, "the AWS CLI has succeeded"
