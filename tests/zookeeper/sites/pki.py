"""The certificates of the generated sites, and their stores in each format."""

import hashlib
import ssl
from pathlib import Path

from tests.harness.processes import run
from tests.zookeeper import x509
from tests.zookeeper.stores import PASSWORD

# The issuer, the extensions and the last year of each certificate, by its common name.
CERTIFICATES = {
    "ca": ("ca", x509.IS_CA, 49),
    "other-ca": ("other-ca", x509.IS_CA, 49),
    "expired-ca": ("expired-ca", x509.IS_CA, 21),
    "peer-ca": ("peer-ca", x509.IS_CA, 49),
    "server": ("ca", x509.LOOPBACK, 49),
    "ann": ("ca", x509.IS_NO_CA, 49),
    "admin": ("ca", x509.IS_NO_CA, 49),
    "expired": ("ca", x509.IS_NO_CA, 21),
    "for-servers": ("ca", x509.FOR_SERVERS, 49),
    "not-signing": ("ca", x509.FOR_KEY_AGREEMENT, 49),
    "of-other-ca": ("other-ca", x509.LOOPBACK, 49),
    "of-expired-ca": ("expired-ca", x509.IS_NO_CA, 49),
    "pinned-expired": ("pinned-expired", x509.IS_NO_CA, 21),
    "pinned-for-servers": ("pinned-for-servers", x509.FOR_SERVERS, 49),
    "peer": ("peer-ca", x509.LOOPBACK, 49),
    "nameless": ("peer-ca", x509.IS_NO_CA, 49),
    "elsewhere": ("peer-ca", x509.ELSEWHERE, 49),
    "peer-for-servers": ("peer-ca", x509.LOOPBACK + x509.FOR_SERVERS, 49),
    "localhost": ("localhost", x509.IS_NO_CA, 49),
}


class Pki:
    """Writes `CERTIFICATES` into a directory, and each store when it is first needed."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        for name, (issuer, extension, last_year) in CERTIFICATES.items():
            x509.issue(directory, name, issuer=issuer, extension=extension, last_year=last_year)

    def context(self, name: str, version: ssl.TLSVersion | None = None) -> ssl.SSLContext:
        """Returns the settings of a client with this certificate, or with none for "anonymous"."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        if version:
            context.minimum_version = context.maximum_version = version
        if name != "anonymous":
            context.load_cert_chain(self.directory / f"{name}.pem")
        return context

    def key_store(self, kind: str, name: str) -> Path:
        """Returns a store of the kind `pem`, `jks` or `p12` with one key."""
        path = self.directory / f"{name}.{kind}"
        if not path.exists():
            bundle = path.with_suffix(".bundle")
            pem = path.with_suffix(".pem")
            run(
                "openssl",
                "pkcs12",
                "-export",
                "-in",
                pem,
                "-out",
                bundle,
                "-passout",
                "pass:bundle",
            )
            source = ["-srckeystore", bundle, "-srcstorepass", "bundle", "-destkeypass", PASSWORD]
            target = ["-destkeystore", path, "-deststorepass", PASSWORD]
            run("keytool", "-importkeystore", *source, *target, "-deststoretype", _type(kind))
        return path

    def trust_store(self, kind: str, names: list[str], spelling: str) -> Path:
        """Returns a store with these certificates. `spelling` is a peculiarity of a PEM file."""
        stem = hashlib.sha256(repr((names, spelling)).encode()).hexdigest()[:12]
        path = self.directory / f"{stem}.{kind}"
        if path.exists():
            return path
        files = [self.directory / f"{name}.crt" for name in names]
        if kind != "pem":
            for file in files:
                store = ["-keystore", path, "-storetype", _type(kind), "-storepass", PASSWORD]
                run(
                    "keytool",
                    "-importcert",
                    "-noprompt",
                    "-alias",
                    file.stem,
                    "-file",
                    file,
                    *store,
                )
            return path
        blocks = [file.read_bytes() for file in files]
        if spelling == "trustout":
            command = ["openssl", "x509", "-trustout", "-addtrust", "clientAuth", "-in", files[0]]
            blocks[0] = run(*command, text=False).stdout
        elif spelling == "retired":
            lines = (self.directory / "other-ca.crt").read_bytes().splitlines(keepends=True)
            blocks += [b"# Z\xfcrich\n", *(b"# " + line for line in lines)]
        path.write_bytes(b"".join(blocks))
        return path


def _type(kind: str) -> str:
    return "JKS" if kind == "jks" else "PKCS12"
