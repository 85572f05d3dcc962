"""TLS, authentication, permissions and the NetworkPolicy."""

import socket
import ssl
import time
from functools import partial

import pytest

from tests.harness.processes import CommandFailed, run
from tests.kubernetes.credentials import issue, mutual_tls, peer_tls, root_password, server_tls
from tests.kubernetes.kube import (
    wait_for,
)
from tests.kubernetes.release import NAME, STATEFULSET

pytestmark = pytest.mark.root


def check_login_required(db):
    flags = [flag for flag in db.credentials if flag.startswith("--cacert")]
    with pytest.raises(CommandFailed, match="user name is empty"):
        run("etcdctl", db.endpoint(), *flags, "get", "key")


def check_peer_scheme(db, scheme):
    def schemes():
        return {url.split(":")[0] for member in db.members() for url in member["peerURLs"]}

    wait_for(f"peer URLs with {scheme}", lambda: schemes() == {scheme})


def test_operations_work_with_mutual_tls(db):
    """With mutual TLS: scaling, a lost volume, an upgrade, a snapshot, and a full restart."""
    db.deploy(tls=mutual_tls(db), snapshots={"enabled": True})
    anonymous = ["etcdctl", db.endpoint(), f"--cacert={db.authority.ca}"]
    with pytest.raises(CommandFailed, match="deadline exceeded"):
        run(*anonymous, "get", "key")
    with db.available():
        db.deploy(replicas=5)
        db.deploy(replicas=3)
        db.lose_volumes(1)
        db.check()
        db.deploy(extraArgs=[])
    db.run_cron_job("hourly")
    db.delete(0, 1, 2)
    db.check()


def test_certificates_are_renewed_without_a_restart(db):
    """All ports present renewed certificates, without a restart."""

    def presents(host, port, name):
        context = ssl.create_default_context(cafile=db.authority.ca)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        context.load_cert_chain(db.sandbox.path / "root.crt", db.sandbox.path / "root.key")
        expected = ssl.PEM_cert_to_DER_cert((db.sandbox.path / f"{name}.crt").read_text())
        connection = socket.create_connection((host, port), timeout=10)
        with context.wrap_socket(connection, server_hostname=host) as stream:
            return stream.getpeercert(binary_form=True) == expected

    db.deploy(tls=mutual_tls(db))
    before = db.incarnations()
    with db.available():
        peer_tls(db)
        server_tls(db)
        for host in (f"{NAME}-{ordinal}.{db.domain}" for ordinal in before):
            for port, name in {2379: "server", 2380: "peer", 2382: "peer"}.items():
                wait_for(f"the certificate of {host}:{port}", partial(presents, host, port, name))
        db.check()
    assert db.incarnations() == before


def test_an_upgrade_enables_peer_tls(db):
    """An upgrade enables TLS between running members."""
    db.deploy()
    members = db.member_ids()
    with db.available():
        db.deploy(tls=peer_tls(db))
    check_peer_scheme(db, "https")
    assert db.member_ids() == members


def test_a_wrong_peer_certificate_can_be_corrected(db):
    """An upgrade to peer TLS with a certificate for another name is corrected in the secret."""
    db.deploy()
    with db.available():
        db.upgrade(tls={"peerSecret": db.secret("peer", issue(db, "peer", "DNS:wrong.example"))})
        # The rolling update gets as far as it can.
        time.sleep(120)
        peer_tls(db)
        db.check()
    check_peer_scheme(db, "https")


def test_a_recovery_disables_peer_tls(db):
    """Disabling peer TLS stalls without an outage; a recovery from the survivors completes it."""
    db.deploy(tls=peer_tls(db))
    with db.available():
        db.upgrade(tls={"peerSecret": ""})
        time.sleep(45)
    db.upgrade(replicas=0)
    db.wait_for_no_pods()
    db.deploy(replicas=3, recovery={"from": "survivors", "number": 1})
    check_peer_scheme(db, "http")


def test_an_upgrade_enables_client_tls(db):
    """An upgrade enables TLS for clients, who need no certificate."""
    db.deploy()
    values = server_tls(db) | {"clientCertAuth": False}
    db.start_writer()
    db.deploy(tls=values, snapshots={"enabled": True})
    assert all(it["clientURLs"][0].startswith("https:") for it in db.members())
    db.run_cron_job("hourly")


def test_authentication_is_required_from_the_start(db):
    """With rootPasswordSecret, no anonymous write is ever accepted, and snapshots log in."""
    db.spawn("anonymous", "writer", db.endpoint(), "/anonymous/")
    db.deploy(rootPasswordSecret=root_password(db), snapshots={"enabled": True})
    check_login_required(db)
    assert not db.ctl("get", "--prefix", "/anonymous/")
    db.run_cron_job("hourly")


def test_an_upgrade_without_the_value_for_anonymous_clients_keeps_them(db):
    """An installation needs a login, but the values of an older chart still upgrade."""
    with pytest.raises(CommandFailed, match="would need no login"):
        db.upgrade(allowAnonymous=False)
    db.deploy(allowAnonymous=True)
    with db.available():
        db.deploy(allowAnonymous=False, extraArgs=[])


def test_an_upgrade_enables_authentication(db):
    """An upgrade enables authentication, while a client that knows the password writes."""
    secret = root_password(db)
    db.deploy()
    with db.available():
        db.deploy(rootPasswordSecret=secret)
    check_login_required(db)


def test_scaling_needs_no_root_password(db):
    """Members join and leave although the chart does not know the password of root."""
    db.credentials = ["--user=root", "--password=unknown"]
    db.deploy(replicas=1)
    for command in ("user add root:unknown", "user grant-role root root", "auth enable"):
        db.ctl(*command.split())
    check_login_required(db)
    db.deploy(replicas=3)
    db.lose_volumes(2)
    db.check()
    db.deploy(replicas=1)


def admits(policy, source, port):
    """Evaluates the ingress rules of a policy, as far as the chart uses their syntax."""

    def selects(peer):
        return peer["podSelector"]["matchLabels"].items() <= source["metadata"]["labels"].items()

    return any(
        ("ports" not in rule or any(it["port"] == port for it in rule["ports"]))
        and ("from" not in rule or any(map(selects, rule["from"])))
        for rule in policy["spec"]["ingress"]
    )


def test_the_chart_grants_the_least_privilege(db):
    """The Role and the NetworkPolicy allow only what is needed.

    The node's network plugin does not enforce policies, so the case evaluates this one.
    """

    def open_ports(source):
        policy = db.get("networkpolicy", NAME)
        assert policy["spec"]["podSelector"] == db.get(STATEFULSET)["spec"]["selector"]
        ports = member["spec"]["containers"][0]["ports"]
        return {it["name"] for it in ports if admits(policy, source, it["containerPort"])}

    def pod(role):
        return {"metadata": {"labels": {"role": role}}}

    def only(role):
        return [{"podSelector": {"matchLabels": {"role": role}}}]

    db.deploy(replicas=1, zookeeper={"enabled": True}, snapshots={"enabled": True})
    member = db.pods()[0]
    assert open_ports(pod("stranger")) == {"client", "zookeeper", "metrics"}
    db.upgrade(networkPolicy={"clientsFrom": only("client"), "metricsFrom": only("monitor")})
    assert open_ports(pod("stranger")) == set()
    assert open_ports(pod("client")) == {"client", "zookeeper"}
    assert open_ports(pod("monitor")) == {"metrics"}
    assert open_ports(member) >= {"peer", "status"}
    job = db.get("cronjob", f"{NAME}-hourly")["spec"]["jobTemplate"]["spec"]["template"]
    assert open_ports(job) == {"client", "zookeeper"}

    account = f"--as=system:serviceaccount:{db.name}:{NAME}"
    db.kubectl(account, "get", STATEFULSET)
    for command in ("get statefulset/other", "get secrets", f"annotate {STATEFULSET} a=b"):
        with pytest.raises(CommandFailed, match="Forbidden"):
            db.kubectl(account, *command.split())
