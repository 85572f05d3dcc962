"""A matrix of valid and invalid certificates and keys, which openssl generates."""

import shutil

from tests.harness import programs
from tests.harness.processes import run

NAMES = "subjectAltName=IP:127.0.0.1,DNS:localhost"
CA = "basicConstraints=critical,CA:TRUE"
REQUIRED_POLICY = "certificatePolicies=1.2.3.4\npolicyConstraints=critical,requireExplicitPolicy:0"
KEYS = {
    "p256": "-algorithm EC -pkeyopt ec_paramgen_curve:P-256",
    "p384": "-algorithm EC -pkeyopt ec_paramgen_curve:P-384",
    "p521": "-algorithm EC -pkeyopt ec_paramgen_curve:P-521",
    "k256": "-algorithm EC -pkeyopt ec_paramgen_curve:secp256k1",
    "ed25519": "-algorithm ED25519",
    "ed448": "-algorithm ED448",
    **{
        f"rsa{bits}": f"-algorithm RSA -pkeyopt rsa_keygen_bits:{bits}"
        for bits in (1024, 2048, 2560, 4096)
    },
}

# The test cases, by name. A case overrides some of these settings:
#
# - the leaf's `key`, `subject`, `extensions` (an empty list gives X.509 v1), `days` and `sign`
#   options;
# - the CA's `ca_key`, `ca_extensions` and `ca_days`;
# - `intermediate`, the extensions of an intermediate CA;
# - `self_signed`, whether the leaf is self-signed;
# - `trusted`, the file with the trusted certificate;
# - `encoding`, the format of the leaf's key file.
CASES = {
    "usual": {},
    "v1": {"extensions": []},
    "v1-ca": {"ca_extensions": []},
    "self-signed-ca": {"self_signed": True, "extensions": [CA, NAMES]},
    "self-signed-leaf": {"self_signed": True},
    "leaf-is-ca": {"extensions": [CA, NAMES]},
    "leaf-is-trusted": {"trusted": "leaf.pem"},
    "other-ca": {"trusted": "other.pem"},
    **{f"key-{key}": {"key": key} for key in KEYS if key != "p256"},
    **{
        f"ca-{key}-{digest}": {"ca_key": key, "sign": f"-{digest}"}
        for key in ("p256", "p384", "p521", "rsa2048")
        for digest in ("sha1", "sha224", "sha256", "sha384", "sha512")
    },
    "ca-ed25519": {"ca_key": "ed25519"},
    "ca-pss": {
        "ca_key": "rsa2048",
        "sign": "-sha256 -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest",
    },
    "ca-pss-long-salt": {
        "ca_key": "rsa2048",
        "sign": "-sha256 -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:max",
    },
    "expired": {"days": -1},
    "ca-expired": {"ca_days": -1},
    "ca-is-no-ca": {"ca_extensions": ["basicConstraints=CA:FALSE"]},
    "ca-may-not-sign": {"ca_extensions": [CA, "keyUsage=digitalSignature"]},
    "ca-only-for-servers": {"ca_extensions": [CA, "extendedKeyUsage=serverAuth"]},
    "ca-permits": {
        "ca_extensions": [
            CA,
            "nameConstraints=critical,permitted;DNS:localhost,permitted;IP:127.0.0.0/255.0.0.0",
        ]
    },
    "ca-permits-others": {
        "ca_extensions": [CA, "nameConstraints=critical,permitted;DNS:example.org"]
    },
    "ca-excludes": {
        "ca_extensions": [CA, "nameConstraints=critical,excluded;IP:127.0.0.0/255.0.0.0"]
    },
    "intermediate": {"intermediate": [CA]},
    "intermediate-is-no-ca": {"intermediate": ["basicConstraints=CA:FALSE"]},
    "intermediate-v1": {"intermediate": []},
    "intermediate-too-deep": {"intermediate": [CA], "ca_extensions": [CA + ",pathlen:0"]},
    "policy-required-and-missing": {"intermediate": [CA, REQUIRED_POLICY]},
    "policy-required-and-present": {
        "intermediate": [CA, REQUIRED_POLICY],
        "extensions": [NAMES, "certificatePolicies=1.2.3.4"],
    },
    "policy-mapped": {
        "intermediate": [
            CA,
            "certificatePolicies=critical,1.2.3.4",
            "policyMappings=critical,1.2.3.4:1.2.3.5",
            "inhibitAnyPolicy=critical,0",
        ]
    },
    "only-for-servers": {"extensions": [NAMES, "extendedKeyUsage=serverAuth"]},
    "only-for-clients": {"extensions": [NAMES, "extendedKeyUsage=clientAuth"]},
    "for-any-usage": {"extensions": [NAMES, "extendedKeyUsage=anyExtendedKeyUsage"]},
    "only-encipherment": {"extensions": [NAMES, "keyUsage=critical,keyEncipherment"]},
    "unknown-extension": {"extensions": [NAMES, "1.2.3.4=ASN1:NULL"]},
    "unknown-critical-extension": {"extensions": [NAMES, "1.2.3.4=critical,ASN1:NULL"]},
    "odd-names": {
        "extensions": [
            NAMES + ",DNS:*.etcd,DNS:a_b.local,DNS:10.0.0.1,URI:spiffe://a/b,email:a@example.org"
        ]
    },
    "other-names": {"extensions": ["subjectAltName=IP:192.0.2.1"]},
    "address-as-dns-name": {"extensions": ["subjectAltName=DNS:127.0.0.1"]},
    "only-common-name": {"subject": "/CN=127.0.0.1", "extensions": ["keyUsage=digitalSignature"]},
    "empty-subject": {"subject": "/"},
    "serial-zero": {"sign": "-set_serial 0"},
    "serial-negative": {"sign": "-set_serial -5"},
    "serial-long": {"sign": "-set_serial 0x" + "7a" * 24},
    **{
        f"{key}-{encoding}": {"key": key, "encoding": encoding}
        for key in ("p256", "p521", "rsa2048")
        for encoding in ("traditional", "with-text", "with-certificate", "encrypted")
    },
    "p256-with-parameters": {"encoding": "with-parameters"},
    "p256-without-public-key": {"encoding": "without-public-key"},
    "p256-compressed": {"encoding": "compressed"},
    "key-of-another": {"encoding": "of-another"},
}

# The commands of openssl whose output is the leaf's key file, for each encoding.
ENCODINGS = {
    "pkcs8": ["pkey -in leaf.key"],
    "traditional": ["pkey -in leaf.key -traditional"],
    "with-text": ["pkey -in leaf.key -text"],
    "with-certificate": ["x509 -in leaf.pem", "pkey -in leaf.key"],
    "encrypted": ["pkey -in leaf.key -aes128 -passout pass:secret"],
    "with-parameters": ["ecparam -name prime256v1", "ec -in leaf.key"],
    "without-public-key": ["ec -in leaf.key -no_public"],
    "compressed": ["ec -in leaf.key -conv_form compressed"],
    "of-another": ["pkey -in other.key"],
}


def generate(directory, case):
    """Writes the files of a case.

    - `leaf.pem`, `leaf.key` and `public.pem` are the chain, its private key and its public key.
    - `used.key` is the private key in the case's encoding.
    - `trusted.pem` is the certificate to trust.
    - `other.pem` and `other.key` are an unrelated, valid pair.
    """
    programs.debian("openssl")
    _issue(directory, "other", [CA, NAMES])
    _issue_chain(directory, case)
    trusted = case.get("trusted", "leaf.pem" if case.get("self_signed") else "ca.pem")
    shutil.copy(directory / trusted, directory / "trusted.pem")
    _openssl(directory, "pkey -in leaf.key -pubout -out public.pem")
    encoding = case.get("encoding", "pkcs8")
    preamble = "Bag Attributes\n" if encoding == "with-text" else ""
    key = "".join(_openssl(directory, command) for command in ENCODINGS[encoding])
    (directory / "used.key").write_text(preamble + key)


def _issue_chain(directory, case):
    of_ca = {name: case[f"ca_{name}"] for name in ("key", "days") if f"ca_{name}" in case}
    _issue(directory, "ca", case.get("ca_extensions", [CA]), **of_ca)
    issuer = None if case.get("self_signed") else "ca"
    if "intermediate" in case:
        issuer = "intermediate"
        _issue(directory, issuer, case["intermediate"], "ca")
    of_leaf = {name: case[name] for name in ("key", "subject", "days", "sign") if name in case}
    _issue(directory, "leaf", case.get("extensions", [NAMES]), issuer, **of_leaf)
    if "intermediate" in case:
        with open(directory / "leaf.pem", "a") as chain:
            chain.write((directory / "intermediate.pem").read_text())


def _issue(directory, name, extensions, issuer=None, *, key="p256", subject=None, days=2, sign=""):
    subject = subject or f"/CN={name}"
    _openssl(directory, f"genpkey {KEYS[key]} -out {name}.key")
    _openssl(directory, f"req -new -key {name}.key -subj {subject} -out {name}.csr")
    options = f"-CA {issuer}.pem -CAkey {issuer}.key" if issuer else f"-signkey {name}.key"
    if extensions:
        (directory / "extensions").write_text("\n".join(extensions))
        options += " -extfile extensions"
    _openssl(directory, f"x509 -req -in {name}.csr -days {days} {options} {sign} -out {name}.pem")


def _openssl(directory, command):
    return run("openssl", *command.split(), cwd=directory).stdout
