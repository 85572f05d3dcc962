"""A CA and a certificate for clusters with mutual TLS."""

from tests.harness import programs
from tests.harness.processes import run


class Certificates:
    """The files `ca.crt`, `leaf.crt` and `leaf.key`. All members and clients share the leaf."""

    def __init__(self, directory, common_name="leaf"):
        programs.debian("openssl")
        self.directory = directory
        self.ca = directory / "ca.crt"
        self.cert = directory / "leaf.crt"
        self.key = directory / "leaf.key"
        self._create("ca", "ca")
        self.issue("leaf", common_name)

    def issue(self, name, common_name, alternative_names=("IP:127.0.0.1",)):
        """Creates `NAME.crt` and `NAME.key`, and returns their paths."""
        issuer = ["-CA", self.ca, "-CAkey", self.directory / "ca.key"]
        extensions = ["-addext=basicConstraints=CA:FALSE"]
        if alternative_names:
            extensions.append(f"-addext=subjectAltName={','.join(alternative_names)}")
        return self._create(name, common_name, *issuer, *extensions)

    def server_flags(self):
        """Returns the flags with which a member requires mutual TLS of clients and peers."""
        flags = [f"cert-file={self.cert}", f"key-file={self.key}", f"trusted-ca-file={self.ca}"]
        return [side + flag for side in ("--", "--peer-") for flag in [*flags, "client-cert-auth"]]

    def client_flags(self):
        return [f"--cacert={self.ca}", f"--cert={self.cert}", f"--key={self.key}"]

    def _create(self, name, common_name, *options):
        cert = self.directory / f"{name}.crt"
        key = self.directory / f"{name}.key"
        new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1".split()
        run(*new, "-subj", f"/CN={common_name}", "-keyout", key, "-out", cert, *options)
        return cert, key
