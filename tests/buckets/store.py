"""MinIO on port 443 of the private network, under the names of Amazon's endpoints too."""

import requests

from tests.backup.stores import install_minio
from tests.buckets.network import STORE, STORE_IPV6
from tests.harness.processes import run
from tests.harness.waiting import eventually

REGION = "eu-central-1"
KEYS = {"AWS_ACCESS_KEY_ID": "first", "AWS_SECRET_ACCESS_KEY": "first-secret"}
# The domains below which MinIO takes the first label as a bucket.
DOMAINS = [
    "store.test",
    f"s3.{REGION}.amazonaws.com",
    f"s3.dualstack.{REGION}.amazonaws.com",
    f"s3-fips.{REGION}.amazonaws.com",
    "s3-accelerate.amazonaws.com",
    "s3.cn-north-1.amazonaws.com.cn",
]


class Store:
    def __init__(self, sandbox):
        self.sandbox = sandbox
        self.program = install_minio()
        self.ca = sandbox.path / "ca.crt"
        self.process = None

    def start(self, keys):
        """Starts or restarts MinIO with these keys, and with a new CA in the file `ca`."""
        if self.process:
            self.process.kill()
        self._issue_certificates()
        env = {
            "HOME": self.sandbox.path,
            "MINIO_ROOT_USER": keys["AWS_ACCESS_KEY_ID"],
            "MINIO_ROOT_PASSWORD": keys["AWS_SECRET_ACCESS_KEY"],
            "MINIO_DOMAIN": ",".join(DOMAINS),
            "MINIO_BROWSER": "off",
            "MINIO_UPDATE": "off",
            "MINIO_IDENTITY_OPENID_CONFIG_URL": f"http://{STORE}/openid",
            "MINIO_IDENTITY_OPENID_CLIENT_ID": "tenure",
            "MINIO_IDENTITY_OPENID_ROLE_POLICY": "readwrite",
        }
        command = [self.program, "server", "data", "--address=:443", "--certs-dir=certs"]
        self.process = self.sandbox.start("minio", *command, env=env, cwd=self.sandbox.path)
        url = f"https://{STORE}/minio/health/cluster"
        eventually("MinIO is ready", lambda: requests.get(url, verify=str(self.ca), timeout=10).ok)

    def _issue_certificates(self):
        hosts = ["hidden.test", "dual.test", "twice.test", f"sts.{REGION}.amazonaws.com"]
        hosts += DOMAINS + [f"*.{domain}" for domain in DOMAINS]
        names = ",".join([f"IP:{STORE}", f"IP:{STORE_IPV6}"] + [f"DNS:{host}" for host in hosts])
        new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1"
        ca = f"{new} -subj /CN=ca -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign"
        leaf = (
            f"{new} -subj /CN=store -keyout certs/private.key -out certs/public.crt -CA ca.crt"
            f" -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName={names}"
        )
        (self.sandbox.path / "certs").mkdir(exist_ok=True)
        for command in (ca, leaf):
            run(*command.split(), cwd=self.sandbox.path)
