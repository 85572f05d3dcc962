"""The image without the chart."""

import os
import re
import ssl
import urllib.request

import pytest

from tests.harness.processes import run
from tests.kubernetes.credentials import Bucket
from tests.kubernetes.kube import (
    wait_for,
)
from tests.kubernetes.node import ADDRESS, MANIFESTS, PKI, STATIC_PODS, manifest_flags

pytestmark = pytest.mark.root

IMAGE = "localhost/tenure"
BUNDLE = "/etc/ssl/certs/ca-certificates.crt"


def root_directory_of(db, pod):
    """Returns the path of the files that a pod's container sees."""
    container = db.all_pods()[pod]["status"]["containerStatuses"][0]["containerID"].split("/")[-1]
    pid = re.search(rf"{container}\s+(\d+)", db.node.ctr("tasks", "list"))[1]
    return str(db.node.container.path(f"/proc/{pid}/root"))


def test_the_image_has_cas_and_a_temporary_directory(db):
    """The image has the public CAs, and a /tmp for every user."""
    db.start_pod("lab", {"image": IMAGE, "args": ["lab"]})
    root = root_directory_of(db, "lab")
    assert "ISRG Root X1" in str(ssl.create_default_context(cafile=root + BUNDLE).get_ca_certs())
    assert os.stat(f"{root}/tmp").st_mode & 0o7777 == 0o1777


def test_commands_work_in_a_restricted_pod(db):
    """The commands work with a read-only root, without root, and without a volume for /tmp."""

    def tenure(pod, command):
        return db.kubectl("exec", pod, "--", "tenure", *command.split())

    # No public CA signs a certificate for the test, so its own CA takes their place.
    bucket = Bucket(db)
    volumes = [
        {"name": "ca", "secret": {"secretName": db.secret("ca", {"ca": bucket.ca})}},
        {"name": "data", "emptyDir": {}},
    ]
    ca = {"name": "ca", "mountPath": BUNDLE, "subPath": "ca"}
    data = {"name": "data", "mountPath": "/var/lib/tenure"}
    common = {
        "image": IMAGE,
        "env": [{"name": "TENURE_BACKUP_URL", "value": bucket.url}],
        "envFrom": [{"secretRef": {"name": bucket.env_secret()}}],
    }
    serve = ["serve", "--backup-unencrypted", "--listen-zookeeper-urls=tcp://127.0.0.1:2181"]
    db.start_pod("member", common | {"args": serve, "volumeMounts": [ca, data]}, volumes=volumes)
    # This pod has no writable volume at all.
    db.start_pod("bare", common | {"args": ["console"], "volumeMounts": [ca]}, volumes=volumes)
    wait_for("the member", lambda: tenure("member", "put /key value"))
    wait_for("the backup", lambda: tenure("member", "backup restore --to=2 --output=second.db"), 60)
    for pod in ("member", "bare"):
        for command in ("backup list", "backup verify", "backup log", "completions bash"):
            tenure(pod, command)
    for command in (
        "del /key",
        "backup restore --to=2 --prefix=/key --apply",
        "backup restore --to=latest --data-dir=from-backup",
        "snapshot save saved.db",
        "snapshot status saved.db",
        "snapshot restore saved.db --data-dir=restored",
        "salvage restored --output=salvaged.db",
        "migrate export restored --output=exported",
        "migrate check exported",
        "endpoint health --cluster",
        "lock name etcdctl get /key",
        "zk create /znode data",
        "bench put --seconds=1 --warm-up-seconds=0 --rate=10",
    ):
        tenure("member", command)
    assert tenure("member", "get /key") == "/key\nvalue\n"
    tenure("bare", "sim --seed=1")
    db.start_pod("dev", {"image": IMAGE, "args": ["dev"], "volumeMounts": [data]}, volumes=volumes)
    wait_for("`tenure dev`", lambda: tenure("dev", "put key value --endpoints=localhost:22379"))


def test_the_image_replaces_etcd_under_kubeadm(db):
    """kubeadm's static pod takes over from etcd, survives SIGKILL, and starts without data."""
    manifest = STATIC_PODS / "etcd.yaml"
    db.sandbox.callback(manifest.unlink, missing_ok=True)

    def start(image, directory):
        text = (MANIFESTS / "etcd.yaml").read_text()
        text = re.sub("image: .*", f"image: {image}", text)
        draft = manifest.with_name(".draft")
        draft.write_text(text.replace("path: /var/lib/etcd", f"path: {db.node.state / directory}"))
        draft.rename(manifest)

    def is_tenure():
        with urllib.request.urlopen("http://127.0.0.1:2381/metrics", timeout=10) as response:
            return b"\ntenure_" in response.read()

    def kubectl(*words):
        return run("kubectl", f"--server=https://{ADDRESS}:6444", "--request-timeout=10s", *words)

    def check():
        db.wait_for_writes()
        db.check_data()
        wait_for("the API server's data", lambda: kubectl("get", "namespace", "kept"))

    db.scheme, db.service = "https", "127.0.0.1"
    client = f"{PKI}/etcd/healthcheck-client"
    db.credentials = [f"--cacert={PKI}/etcd/ca.crt", f"--cert={client}.crt", f"--key={client}.key"]
    start(IMAGE, "fresh")
    wait_for("a fresh member", lambda: db.ctl("put", "key", "value"))
    start("localhost/etcd", "migrated")
    wait_for("etcd", lambda: not is_tenure())
    db.start_writer()
    # The node's own API server has another store, because the other cases need it.
    flags = [*manifest_flags("kube-apiserver"), "--secure-port=6444"]
    db.spawn("apiserver", "kube-apiserver", *flags)
    wait_for("the API server", lambda: kubectl("create", "namespace", "kept"))
    check()
    start(IMAGE, "migrated")
    wait_for("Tenure", is_tenure)
    check()
    listener = db.node.container.run("ss", "--listening", "--tcp", "--processes", "sport = 2381")
    pid = re.search(r"pid=(\d+)", listener)[1]
    db.node.container.run("sh", "-c", f"kill -KILL {pid}")
    check()
