"""Compares which certificates and keys etcd and Tenure accept."""

import contextlib
import http.client
import ssl

import pytest
import requests

from tests.etcd.certificate_matrix import CASES, REQUIRED_POLICY, generate
from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import ProcessExited, run
from tests.harness.waiting import eventually

FAST = ["--heartbeat-interval=10", "--election-timeout=100", "--unsafe-no-fsync"]
JWT_METHODS = {
    "p256": "ES256",
    "p384": "ES384",
    "p521": "ES512",
    "ed25519": "EdDSA",
    "rsa2048": "RS256",
    "rsa2560": "PS384",
}
JWT_CASES = [
    name
    for name, case in CASES.items()
    if set(case) <= {"key", "encoding"} and case.get("key", "p256") in JWT_METHODS
]


def new_cluster(sandbox, system, size, *flags):
    return Cluster(sandbox, size, *FAST, *flags, system=system, prefix=system)


@contextlib.contextmanager
def running(cluster, seconds=10):
    """Runs a cluster in the directory of the certificates, and yields whether it gets healthy."""

    def responds():
        for member in cluster.members:
            member.process.check_running()
        return requests.get(f"{cluster.members[0].url}/health", timeout=1).ok

    for member in cluster.members:
        member.start(cwd=cluster.sandbox.path)
    is_healthy = False
    with contextlib.suppress(AssertionError, ProcessExited):
        is_healthy = eventually("the cluster is healthy", responds, seconds=seconds, interval=0.02)
    yield is_healthy
    cluster.kill()
    assert "panicked at" not in cluster.logs()


def add_tls_listener(cluster):
    """Gives the only member a second client URL, with TLS, and returns its address."""
    address = cluster.sandbox.address()
    urls = f"{cluster.endpoints},https://{address}"
    cluster.flags += [f"--listen-client-urls={urls}", f"--advertise-client-urls={urls}"]
    return address


def serves_tls(address, *certificate_and_key):
    """Whether a client that accepts every server and every algorithm gets a response."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_ciphers("ALL:@SECLEVEL=0")
    if certificate_and_key:
        context.load_cert_chain(*certificate_and_key)
    connection = http.client.HTTPSConnection(address, timeout=1, context=context)
    try:
        connection.request("GET", "/version")
        return connection.getresponse().status == 200
    except (OSError, http.client.HTTPException):
        return False
    finally:
        connection.close()


def as_client(sandbox, system, *flags):
    cluster = new_cluster(sandbox, system, 1, "--cert-file=other.pem", "--key-file=other.key")
    cluster.flags += ["--trusted-ca-file=trusted.pem", "--client-cert-auth", *flags]
    address = add_tls_listener(cluster)
    leaf = (sandbox.path / "leaf.pem", sandbox.path / "leaf.key")
    with running(cluster) as is_healthy:
        return "accepted" if is_healthy and serves_tls(address, *leaf) else "refused"


def as_server(sandbox, system):
    """Returns "untrusted" if the server presents the leaf, but its own client rejects it."""
    client = programs.etcdctl() if system == "etcd" else programs.tenure()
    cluster = new_cluster(sandbox, system, 1, "--cert-file=leaf.pem", "--key-file=used.key")
    address = add_tls_listener(cluster)
    with running(cluster) as is_healthy:
        if not is_healthy or not serves_tls(address):
            return "refused"
        flags = [f"--endpoints=https://{address}", "--cacert=trusted.pem", "--command-timeout=1s"]
        result = run(client, "get", "k", *flags, cwd=sandbox.path, check=False)
        return "accepted" if result.returncode == 0 else "untrusted"


def as_peer(sandbox, system):
    cluster = new_cluster(sandbox, system, 2)
    cluster.flags += ["--peer-cert-file=leaf.pem", "--peer-key-file=used.key"]
    cluster.flags += ["--peer-trusted-ca-file=trusted.pem", "--peer-client-cert-auth"]
    for member in cluster.members:
        member.peer_url = f"https://127.0.0.1:{member.peer_port}"
        member.flags = [f"--listen-peer-urls={member.peer_url}"]
    with running(cluster, seconds=3) as is_healthy:
        return "accepted" if is_healthy else "refused"


def as_jwt_key(sandbox, system, method, public_file):
    tokens = f"--auth-token=jwt,pub-key={public_file},priv-key=used.key,sign-method={method}"
    cluster = new_cluster(sandbox, system, 1, "--bcrypt-cost=4", tokens)

    def post(path, headers=None, **body):
        url = f"{cluster.endpoints}/v3/{path}"
        response = requests.post(url, json=body, headers=headers, timeout=1)
        response.raise_for_status()
        return response.json()

    with running(cluster) as is_healthy, contextlib.suppress(OSError):
        if is_healthy:
            post("auth/user/add", name="root", password="p")
            post("auth/role/add", name="root")
            post("auth/user/grant", user="root", role="root")
            post("auth/enable")
            token = post("auth/authenticate", name="root", password="p")["token"]
            post("kv/range", {"Authorization": token}, key="aw==")
            return "accepted"
    return "refused"


@pytest.mark.parametrize("use", [as_client, as_server, as_peer])
@pytest.mark.parametrize("name", CASES)
def test_certificate_is_judged_as_by_etcd(sandbox, name, use):
    """Tenure accepts the same certificates as etcd, except for short RSA keys and policies."""
    generate(sandbox.path, CASES[name])
    if name == "key-rsa1024":
        expected = "refused"
    elif REQUIRED_POLICY in CASES[name].get("intermediate", []):
        # etcd evaluates policies, whereas Tenure rejects every chain that requires one. A server
        # can still present such a chain.
        expected = "untrusted" if use is as_server else "refused"
    else:
        expected = use(sandbox, "etcd")
    if name == "usual":
        assert expected == "accepted"
    assert use(sandbox, "tenure") == expected


@pytest.mark.parametrize("public_file", ["public.pem", "leaf.pem"])
@pytest.mark.parametrize("name", JWT_CASES)
def test_jwt_key_is_accepted_unless_it_is_unusable(sandbox, name, public_file):
    """Tenure signs tokens with every key that etcd accepts, and refuses unusable keys as it does.

    Tenure accepts more: etcd reads only the first PEM block of a file, and no Ed25519 certificate.
    """
    case = CASES[name]
    generate(sandbox.path, case)
    method = JWT_METHODS[case.get("key", "p256")]
    of_tenure = as_jwt_key(sandbox, "tenure", method, public_file)
    if case.get("encoding") in ("encrypted", "of-another"):
        assert of_tenure == as_jwt_key(sandbox, "etcd", method, public_file) == "refused"
    else:
        assert of_tenure == "accepted"


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("usual", "accepted"),
        ("intermediate", "accepted"),
        ("key-p521", "accepted"),
        ("v1", "refused"),
        ("leaf-is-ca", "refused"),
        ("ca-expired", "refused"),
    ],
)
def test_strict_certificates(sandbox, name, expected):
    """With `--strict-certificates`, a server refuses irregular client certificates."""
    generate(sandbox.path, CASES[name])
    assert as_client(sandbox, "tenure", "--strict-certificates") == expected


def test_verifier_agrees_with_go_on_pkits(sandbox):
    """Tenure's verifier agrees with Go's on NIST's path validation tests (PKITS).

    The suite's own verdicts are not the reference, because neither verifier checks its CRLs.
    """
    run("cargo", "build", "--locked", "--package=tenure-tls", "--example=verify")
    environment = programs.python_environment("tests/etcd/pkits/requirements.txt").parent
    [suite] = environment.glob("lib/*/site-packages/cryptography_vectors/x509/PKITS_data/certs")
    verify = programs.TARGET / "debug/examples/verify"
    run(programs.go("tests", "./etcd/pkits"), suite, verify, cwd=sandbox.path)
