"""Runs the commands of docs/operate/kubernetes.md on the files that kubeadm generates.

There is no kubelet, so the case runs the manifest's command itself. Needs Go and micromamba.
"""

import os
import re
from pathlib import Path

import pytest
import requests
import yaml

from tests.harness import programs
from tests.harness.namespaces import private_mounts, private_network
from tests.harness.processes import ROOT, output, run
from tests.harness.waiting import eventually

KUBERNETES = "1.34.3"
ADDRESS = "192.0.2.1"
PKI = "/etc/kubernetes/pki/etcd"
CONFIG = f"""\
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint:
  advertiseAddress: {ADDRESS}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v{KUBERNETES}
"""


def enter_control_plane_node(sandbox):
    """Enters namespaces in which kubeadm's paths and ports are free, and generates its files."""
    kubeadm = programs.conda(f"kubernetes-node={KUBERNETES}") / "kubeadm"
    sandbox.enter_context(private_network())
    sandbox.enter_context(private_mounts())
    run("ip", "address", "add", f"{ADDRESS}/32", "dev", "lo")
    for name in ("upper", "work"):
        (sandbox.path / name).mkdir()
    layers = f"lowerdir=/etc,upperdir={sandbox.path}/upper,workdir={sandbox.path}/work"
    run("mount", "-t", "overlay", "overlay", "-o", layers, "/etc")
    run("mount", "-t", "tmpfs", "tmpfs", "/var/lib")
    config = sandbox.write("kubeadm.yaml", CONFIG)
    run(kubeadm, "init", "phase", "certs", "all", "--config", config)
    run(kubeadm, "init", "phase", "etcd", "local", "--config", config)


def etcd_container():
    manifest = yaml.safe_load(Path("/etc/kubernetes/manifests/etcd.yaml").read_text())
    return manifest["spec"]["containers"][0]


def documented_scripts():
    section = (ROOT / "docs/operate/kubernetes.md").read_text().partition("\n## kubeadm\n")[2]
    return re.findall(r"```sh\n(.*?)```", section, re.DOTALL)


def ctl(*arguments):
    client = f"{PKI}/healthcheck-client"
    tls = [f"--cacert={PKI}/ca.crt", f"--cert={client}.crt", f"--key={client}.key"]
    return output("tenure", "--endpoints=https://127.0.0.1:2379", *tls, *arguments)


@pytest.mark.root
def test_tenure_replaces_the_etcd_of_kubeadm(monkeypatch, sandbox):
    """With only the image changed, Tenure has the same members and data, and passes the probes."""
    real_etcd = programs.etcd("3.6.17")
    # The image has Tenure's binary under both names.
    for name in ("tenure", "etcd"):
        (sandbox.path / name).symlink_to(programs.tenure())
    monkeypatch.setenv("PATH", str(sandbox.path), prepend=os.pathsep)
    change_image, check_health = documented_scripts()

    enter_control_plane_node(sandbox)
    etcd = sandbox.start("etcd", real_etcd, *etcd_container()["command"][1:])
    eventually("etcd is healthy", lambda: run("bash", "-ec", check_health), seconds=20)
    ctl("put", "key", "value")
    members = ctl("member", "list")
    state_hash = ctl("endpoint", "hashkv")

    run("bash", "-ec", change_image)
    assert etcd_container()["image"].startswith("registry.example/tenure")
    etcd.stop()
    sandbox.start("tenure", *etcd_container()["command"])
    eventually("Tenure is healthy", lambda: run("bash", "-ec", check_health), seconds=20)
    assert ctl("member", "list") == members
    assert ctl("endpoint", "hashkv") == state_hash
    for probe in ("livez", "readyz"):
        assert requests.get(f"http://127.0.0.1:2381/{probe}", timeout=30).ok
