"""Certificates, passwords and an object store for a release."""

import secrets
import socket

from kube import ADDRESS, run, wait


def issue(db, name, *alternative_names):
    """Writes NAME.crt and NAME.key, issued by the release's CA, and returns a secret's data."""
    request = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256".split()
    ca, ca_key = db.directory / "ca.crt", db.directory / "ca.key"
    if not ca.exists():
        run(*request, "-subj", "/CN=ca", "-out", ca, "-keyout", ca_key)
    certificate, key = db.directory / f"{name}.crt", db.directory / f"{name}.key"
    request += ["-CA", ca, "-CAkey", ca_key, "-addext", "basicConstraints=CA:FALSE"]
    if alternative_names:
        request += ["-addext", f"subjectAltName={','.join(alternative_names)}"]
    run(*request, "-subj", f"/CN={name}", "-out", certificate, "-keyout", key)
    files = {"ca.crt": ca, "tls.crt": certificate, "tls.key": key}
    return {name: file.read_text() for name, file in files.items()}


def peer_tls(db):
    """Creates or renews the peers' secret, and returns the values of `tls` for it."""
    return {"peerSecret": db.secret("peer", issue(db, "peer", f"DNS:*.{db.domain}"))}


def server_tls(db):
    """Does the same for the server's secret, and makes later clients use TLS."""
    data = issue(db, "server", f"DNS:{db.service}", f"DNS:*.{db.domain}")
    db.scheme = "https"
    db.credentials += [f"--cacert={db.directory}/ca.crt"]
    return {"serverSecret": db.secret("server", data)}


def mutual_tls(db):
    """Does the same for all secrets. Later clients have a certificate for root."""
    db.credentials += [f"--cert={db.directory}/root.crt", f"--key={db.directory}/root.key"]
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
        self.home = db.directory / "minio"
        (self.home / "data/bucket").mkdir(parents=True)
        files = issue(db, "minio", f"IP:{ADDRESS}")
        (self.home / "public.crt").write_text(files["tls.crt"])
        (self.home / "private.key").write_text(files["tls.key"])
        self.ca = files["ca.crt"]
        with socket.create_server((ADDRESS, 0)) as free:
            self.port = free.getsockname()[1]
        self.location = {"AWS_ENDPOINT_URL": f"https://{ADDRESS}:{self.port}", "AWS_REGION": "test"}
        self.start()

    def start(self):
        self.password = secrets.token_hex(16)
        command = ["env", "MINIO_ROOT_USER=tenure", f"MINIO_ROOT_PASSWORD={self.password}"]
        command += ["MINIO_BROWSER=off", "MINIO_UPDATE=off", "minio", "server"]
        command += [f"--address={ADDRESS}:{self.port}", f"--certs-dir={self.home}"]
        self.process = self.db.spawn("minio", *command, self.home / "data")
        wait("MinIO", lambda: socket.create_connection((ADDRESS, self.port))).close()

    def change_password(self):
        self.process.terminate()
        self.process.wait()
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
