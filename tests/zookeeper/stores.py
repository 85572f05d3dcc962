"""Java's key stores, and the build of Tenure that reads them."""

import functools
import shutil

from tests.harness import programs
from tests.harness.processes import output, run

PASSWORD = "change it"


@functools.cache
def converter():
    """A binary with the feature `key-stores`, which the plain release build lacks."""
    features = ["--no-default-features", "--features", "as-tested,key-stores"]
    run("cargo", "build", "--locked", *features, "--target-dir", programs.TARGET)
    return shutil.copy(programs.TARGET / "debug/tenure", programs.DIRECTORY / "tenure-key-stores")


def convert(server, *arguments, reads_key_stores=True):
    """Converts the files of a ZooKeeper server. Returns the report, and the member's command."""
    binary = converter() if reads_key_stores else programs.tenure()
    directory = server.data_dir.with_name(f"{server.name}-tenure")
    options = ["--output", directory, "--data-dir", directory / "data", *arguments]
    report = output(binary, "zk", "convert-config", server.data_dir / "zoo.cfg", *options)
    return report, [programs.tenure(), "serve", "--config-file", directory / "tenure.yaml"]


def write_stores(certificates, kind, password=PASSWORD):
    """Returns a key store and a trust store of the kind `p12`, `legacy.p12`, `jks` or `pem`."""
    keys = certificates.cert.with_name(f"keys.{kind}")
    trusted = certificates.cert.with_name(f"trusted.{kind}")
    if kind == "pem":
        key = output("openssl", "pkcs8", "-topk8", "-nocrypt", "-in", certificates.key)
        keys.write_text(f"{key}\n{certificates.cert.read_text()}")
        return keys, shutil.copy(certificates.ca, trusted)
    bundle = keys.with_name("bundle.p12")
    inputs = ["-in", certificates.cert, "-inkey", certificates.key, "-certfile", certificates.ca]
    run("openssl", "pkcs12", "-export", *inputs, "-out", bundle, "-passout", "pass:bundle")
    keytool = ["keytool", *(["-J-Dkeystore.pkcs12.legacy"] if kind == "legacy.p12" else [])]
    store_type = "JKS" if kind == "jks" else "PKCS12"
    source = ["-srckeystore", bundle, "-srcstorepass", "bundle"]
    target = ["-destkeystore", keys, "-deststoretype", store_type, "-deststorepass", password]
    run(*keytool, "-importkeystore", *source, *target, "-destkeypass", password)
    target = ["-keystore", trusted, "-storetype", store_type, "-storepass", password]
    run(*keytool, "-importcert", "-noprompt", "-file", certificates.ca, *target)
    return keys, trusted


def tls_settings(prefix, stores, password=PASSWORD):
    """Returns the entries of zoo.cfg for a key store and a trust store."""
    settings = {}
    for name, path in zip(["keyStore", "trustStore"], stores, strict=True):
        settings |= {f"{prefix}.{name}.location": path, f"{prefix}.{name}.password": password}
    return settings
