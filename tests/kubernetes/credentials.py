"""Certificates, passwords and an object store for a release."""

import secrets
import socket

from tests.kubernetes.kube import (
    wait_for,
)
from tests.kubernetes.node import ADDRESS


def issue(db, name, *alternative_names):
    """Writes NAME.crt and NAME.key, issued by the release's CA, and returns a secret's data."""
    certificate, key = db.authority.issue(name, name, alternative_names)
    files = {"ca.crt": db.authority.ca, "tls.crt": certificate, "tls.key": key}
    return {name: file.read_text() for name, file in files.items()}


def peer_tls(db):
    """Creates or renews the peers' secret, and returns the values of `tls` for it."""
    return {"peerSecret": db.secret("peer", issue(db, "peer", f"DNS:*.{db.domain}"))}


def server_tls(db):
    """Does the same for the server's secret, and makes later clients use TLS."""
    data = issue(db, "server", f"DNS:{db.service}", f"DNS:*.{db.domain}")
    db.scheme = "https"
    db.credentials += [f"--cacert={db.authority.ca}"]
    return {"serverSecret": db.secret("server", data)}


def mutual_tls(db):
    """Does the same for all secrets. Later clients have a certificate for root."""
    db.credentials += [f"--cert={db.sandbox.path}/root.crt", f"--key={db.sandbox.path}/root.key"]
    return peer_tls(db) | server_tls(db) | {"adminSecret": db.secret("admin", issue(db, "root"))}


def root_password(db):
    """Returns the name of a new secret with a password, which later clients log in with."""
    password = secrets.token_hex(8)
    db.credentials += ["--user=root", f"--password={password}"]
    return db.secret("root", {"password": password})


class Bucket:
    """A bucket in MinIO, which has a certificate of the release's CA."""

    url = "s3://bucket/db"

    def __init__(self, db):
        self.db = db
        self.home = db.sandbox.path / "minio"
        (self.home / "data/bucket").mkdir(parents=True)
        files = issue(db, "minio", f"IP:{ADDRESS}")
        (self.home / "public.crt").write_text(files["tls.crt"])
        (self.home / "private.key").write_text(files["tls.key"])
        self.ca = files["ca.crt"]
        self.port = db.sandbox.port()
        self.location = {"AWS_ENDPOINT_URL": f"https://{ADDRESS}:{self.port}", "AWS_REGION": "test"}
        self.start()

    def start(self):
        self.password = secrets.token_hex(16)
        env = {"MINIO_ROOT_USER": "tenure", "MINIO_ROOT_PASSWORD": self.password}
        env |= {"MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
        command = [
            "minio",
            "server",
            f"--address={ADDRESS}:{self.port}",
            f"--certs-dir={self.home}",
        ]
        self.process = self.db.spawn("minio", *command, self.home / "data", env=env)
        wait_for("MinIO", lambda: socket.create_connection((ADDRESS, self.port))).close()

    def change_password(self):
        self.process.stop()
        self.start()

    def env_secret(self):
        keys = {"AWS_ACCESS_KEY_ID": "tenure", "AWS_SECRET_ACCESS_KEY": self.password}
        return self.db.secret("bucket", self.location | keys)

    def credentials_secret(self):
        text = f"[default]\naws_access_key_id = tenure\naws_secret_access_key = {self.password}\n"
        return self.db.secret("credentials", {"credentials": text})

    def values(self):
        """Returns the values of `backup`."""
        return {
            "url": self.url,
            "keySecret": self.db.secret("backup-key", {"key": secrets.token_hex(32)}),
            "caSecret": self.db.secret("bucket-ca", {"ca.crt": self.ca}),
            "envSecret": self.env_secret(),
        }
