"""The places for a backup. Each has a `url`, and the environment variables `env` to reach it."""

import secrets
import textwrap

import requests

from tests.harness import programs
from tests.harness.processes import output, run
from tests.harness.waiting import eventually

BUCKET = "backups"
PREFIX = "clusters/one"
REGION = "test"
# Garage accepts only key ids of this form.
KEY_ID = "GK0123456789abcdef01234567"


def install_minio():
    """Installs MinIO, and returns its path. Needs micromamba."""
    return programs.conda("minio-server=2025.01.20.14.49.07") / "minio"


class Directory:
    def __init__(self, sandbox):
        directory = sandbox.path / BUCKET / PREFIX
        directory.mkdir(parents=True)
        self.url = f"file://{directory}"
        self.env = {}


class ObjectStore:
    """The address and the credentials of a server of S3's protocol."""

    def __init__(self, sandbox):
        self.url = f"s3://{BUCKET}/{PREFIX}"
        self.address = sandbox.address()
        self.secret = secrets.token_hex(32)
        self.env = {
            "AWS_ENDPOINT_URL": f"http://{self.address}",
            "AWS_REGION": REGION,
            "AWS_ACCESS_KEY_ID": KEY_ID,
            "AWS_SECRET_ACCESS_KEY": self.secret,
        }


class Minio(ObjectStore):
    """A running MinIO with an empty bucket."""

    def __init__(self, sandbox):
        super().__init__(sandbox)
        data_dir = sandbox.path / "minio"
        (data_dir / BUCKET).mkdir(parents=True)
        env = {
            "HOME": sandbox.path,
            "MINIO_ROOT_USER": KEY_ID,
            "MINIO_ROOT_PASSWORD": self.secret,
            "MINIO_BROWSER": "off",
            "MINIO_UPDATE": "off",
        }
        command = [install_minio(), "server", data_dir, "--address", self.address]
        self.process = sandbox.start("minio", *command, env=env)
        health = f"http://{self.address}/minio/health/ready"
        eventually("MinIO is ready", lambda: requests.get(health, timeout=10).ok)


class Garage(ObjectStore):
    """A running Garage, whose bucket already has objects of another program."""

    def __init__(self, sandbox):
        super().__init__(sandbox)
        config = f"""
            metadata_dir = "{sandbox.path}/garage-metadata"
            data_dir = "{sandbox.path}/garage-data"
            replication_factor = 1
            rpc_bind_addr = "{sandbox.address()}"
            rpc_secret = "{secrets.token_hex(32)}"
            [s3_api]
            s3_region = "{REGION}"
            api_bind_addr = "{self.address}"
        """
        path = sandbox.write("garage.toml", textwrap.dedent(config))
        garage = [programs.conda("garage=2.2.0") / "garage", "-c", path]
        self.process = sandbox.start("garage", *garage, "server")
        eventually("Garage is ready", lambda: run(*garage, "status"))
        node = output(*garage, "node", "id", "-q").partition("@")[0]
        run(*garage, "layout", "assign", "-z", "z", "-c", "1G", node)
        run(*garage, "layout", "apply", "--version", 1)
        run(*garage, "key", "import", "--yes", KEY_ID, self.secret)
        run(*garage, "bucket", "create", BUCKET)
        run(*garage, "bucket", "allow", "--read", "--write", BUCKET, "--key", KEY_ID)
        # S3 allows these keys, but object_store 0.14.2 cannot list them.
        for key in ("/first", "8//middle", "z//last"):
            self._put(f"{PREFIX}/{key}")

    def _put(self, key):
        programs.debian("curl")
        signature = ["--aws-sigv4", f"aws:amz:{REGION}:s3", "--user", f"{KEY_ID}:{self.secret}"]
        request = ["-X", "PUT", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-d", "other"]
        url = f"http://{self.address}/{BUCKET}/{key}"
        run("curl", "-sSf", "--path-as-is", *signature, *request, url)
