"""Values that adapt the chart to a Kubernetes cluster. tests/helm tests wrong values."""

import socket

import pytest

from tests.harness import programs
from tests.harness.processes import CommandFailed, run
from tests.kubernetes.kube import (
    RESTRICTED,
)
from tests.kubernetes.release import NAME

pytestmark = pytest.mark.root


def test_all_pods_run_under_a_memory_quota(db):
    """Upgrades and snapshots run under a memory quota."""
    hard = {"requests.memory": "4Gi", "limits.memory": "4Gi"}
    db.create({"kind": "ResourceQuota", "metadata": {"name": "memory"}, "spec": {"hard": hard}})
    db.deploy(replicas=1)
    db.deploy("--wait", "--wait-for-jobs", "--timeout=90s", snapshots={"enabled": True})
    db.run_cron_job("hourly")


def test_helm_does_not_wait_forever_for_the_snapshot_volume(db):
    """`helm install --wait` succeeds on storage that binds a claim at its first use."""
    db.deploy("--wait", "--timeout=90s", replicas=1, snapshots={"enabled": True})


def test_the_cluster_serves_with_only_ipv6(db):
    """The names of the service and of the members have only IPv6 addresses."""
    db.deploy(service={"ipFamilies": ["IPv6"]})
    for host in (db.service, f"{NAME}-0.{db.domain}"):
        assert {family for family, *_ in socket.getaddrinfo(host, 2379)} == {socket.AF_INET6}


def test_pod_settings_take_effect(db):
    """The values for pods, ports, the account and ZooKeeper take effect."""
    db.kubectl("create", "priorityclass", db.name, "--value=7")
    db.kubectl("create", "serviceaccount", "existing")
    mounts = [{"name": "extra", "mountPath": "/extra"}]
    busybox = {"image": "localhost/busybox", "imagePullPolicy": "Never", "volumeMounts": mounts}
    busybox["securityContext"] = RESTRICTED
    spread = {"topologyKey": "zone", "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}
    notes = db.upgrade(
        replicas=2,
        ports={"peer": 3380, "metrics": 3381, "status": 3382, "zookeeper": 3181},
        zookeeper={"enabled": True},
        serviceAccount={"create": False, "name": "existing"},
        commonLabels={"team": "storage"},
        podLabels={"tier": "data", "app.kubernetes.io/name": "ignored"},
        podAnnotations={"note": "text"},
        priorityClassName=db.name,
        topologySpreadConstraints=[spread],
        podSecurityContext={"runAsUser": 4711, "runAsGroup": None, "fsGroup": 4712},
        extraEnv=[{"name": "TENURE_LOG_OUTPUTS", "value": "stderr,/extra/log"}],
        extraEnvFrom=[{"secretRef": {"name": db.secret("env", {"TENURE_MAX_TXN_OPS": "1"})}}],
        extraVolumes=[{"name": "extra", "emptyDir": {}}],
        extraVolumeMounts=mounts,
        initContainers=[busybox | {"name": "init", "command": ["touch", "/extra/init"]}],
        extraContainers=[busybox | {"name": "sidecar"}],
    )
    assert f"http://{db.service}:2379" in notes
    db.check()

    pod = db.pods()[0]
    assert pod["metadata"]["labels"].items() >= {"team": "storage", "tier": "data"}.items()
    assert pod["metadata"]["annotations"]["note"] == "text"
    assert pod["spec"]["priority"] == 7
    assert pod["spec"]["topologySpreadConstraints"][0]["labelSelector"]
    assert (db.claim_path(f"data-{NAME}-0") / "data").stat().st_uid == 4711
    db.kubectl("exec", f"{NAME}-0", "--container=sidecar", "--", "ls", "/extra/init", "/extra/log")
    two_puts = "\nput a 1\nput b 2\n\n\n"
    with pytest.raises(CommandFailed, match="too many operations"):
        run("etcdctl", db.endpoint(), "txn", input=two_puts)
    run(programs.tenure(), "zk", f"--server={db.service}:3181", "create", "/znode", "data")
