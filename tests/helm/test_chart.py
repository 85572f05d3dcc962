"""What the Helm chart renders, and which values it refuses. tests/kubernetes runs it on a node.

The variable CHART names a package or a directory to test instead of packaging/helm/tenure.
"""

import pytest

from tests.harness.processes import output, run
from tests.helm.chart import CHART, helm

# Values in YAML, and a part of the error message.
INVALID = {
    "unknown-backup-key": ("backup: { URL: s3://bucket/db }", "'URL' not allowed"),
    "unknown-key": ("replicaCount: 5", "'replicaCount' not allowed"),
    "unknown-resources-key": ("resources: { limit: { memory: 2Gi } }", "'limit' not allowed"),
    "replicas-in-words": ("replicas: three", "/replicas"),
    # Kubernetes would default to one replica.
    "null-replicas": ("replicas: null", "replicas"),
    "wrong-unit": ("persistence: { size: 8GB }", "/persistence/size"),
    "equal-ports": ("ports: { metrics: 2382 }", "are equal"),
    "backup-without-key": ("backup: { url: s3://bucket/db }", "needs backup.keySecret"),
    "snapshots-without-certificate": (
        "snapshots: { enabled: true }, tls: { serverSecret: server }",
        "needs tls.adminSecret",
    ),
    "unnamed-account": ("serviceAccount: { create: false }", "set serviceAccount.name"),
    "force-new-cluster": ("extraArgs: [--force-new-cluster]", "recovery.from=survivors"),
    "data-dir": ("extraArgs: [--data-dir=/tmp]", "remove --data-dir"),
    "unknown-recovery-source": ("recovery: { from: survivor, number: 1 }", "/recovery/from"),
    "recovery-without-number": ("recovery: { from: survivors }", "needs recovery.number"),
    "survivors-with-flags": (
        "recovery: { from: survivors, number: 1, extraArgs: [--keep-leases] }",
        "takes no",
    ),
    "recovery-without-backup": ("recovery: { from: backup, number: 1 }", "needs backup.url"),
    "recovery-without-snapshot": ("recovery: { from: snapshot, number: 1 }", "needs either"),
}

# Values in YAML, and a part of the manifests.
VALID = {
    "large-revision": (
        "recovery: { from: backup, number: 1, backup: { url: s3://a/b, to: 1234567890123 } }",
        "--to=1234567890123",
    ),
    "unencrypted-backup": (
        "backup: { url: s3://bucket/db, unencrypted: true }",
        "--backup-unencrypted",
    ),
    "other-schedule": (
        'snapshots: { enabled: true, schedules: { hourly: null, weekly: "@weekly" } }',
        "weekly.db",
    ),
    "alerts": ("monitoring: { alerts: true }", 'job="default/db-tenure"'),
    "service-monitor": ("monitoring: { serviceMonitor: true }", "replacement: default/db-tenure"),
}


def render(values, check=True, flags=("--set=rootPasswordSecret=root",)):
    command = [helm(), "template", "db", CHART, "--namespace=default", "--values=-", *flags]
    return run(*command, input=f"{{ {values} }}", check=check)


def test_lint_finds_nothing():
    """`helm lint --strict` accepts the chart."""
    run(helm(), "lint", "--strict", CHART, "--set=rootPasswordSecret=root")


@pytest.mark.parametrize(("values", "message"), INVALID.values(), ids=INVALID)
def test_invalid_values_are_refused(values, message):
    """Rendering fails with a message that names the mistake."""
    result = render(values, check=False)
    assert result.returncode == 1
    assert message in result.stderr


@pytest.mark.parametrize(("values", "text"), VALID.values(), ids=VALID)
def test_valid_values_are_rendered(values, text):
    """A value reaches the manifests."""
    assert text in render(values).stdout


def test_an_upgrade_renders_like_an_installation_without_hooks():
    """GitOps tools render every revision as an installation, and may run no hooks."""
    values = "snapshots.enabled=true,backup.url=s3://bucket/db,backup.keySecret=key"
    command = [helm(), "template", "db", CHART, "--set", values, "--set=rootPasswordSecret=root"]
    assert output(*command, "--is-upgrade") == output(*command, "--no-hooks")


@pytest.mark.parametrize(
    ("values", "is_accepted"),
    [
        ("", False),
        ("tls: { serverSecret: server, clientCertAuth: false }", False),
        ("tls: { peerSecret: peer }", False),
        ("tls: { serverSecret: server }", True),
        ("rootPasswordSecret: root", True),
        ("allowAnonymous: true", True),
        ("rootPasswordSecret: root, zookeeper: { enabled: true }", False),
        ("rootPasswordSecret: root, zookeeper: { enabled: true, allowAnonymous: true }", True),
        ("tls: { serverSecret: server }, zookeeper: { enabled: true }", True),
    ],
)
def test_an_installation_needs_a_login(values, is_accepted):
    """A new cluster is open to all pods only if a value says so."""
    result = render(values, check=False, flags=())
    assert (result.returncode == 0) == is_accepted
    assert ("would need no login" in result.stderr) != is_accepted


def test_an_upgrade_adds_no_login():
    """The default values, which an older release has, lock no client out."""
    manifests = render("", flags=["--is-upgrade"]).stdout
    assert manifests == render("allowAnonymous: true", flags=()).stdout
    assert "--root-password-file" not in manifests


@pytest.mark.parametrize(("group", "mode"), [("10001", "0440"), ("null", "0644")])
def test_secrets_are_world_readable_only_if_the_pod_has_no_group(group, mode):
    """Without fsGroup, a pod that does not run as root could not read them otherwise."""
    manifests = render(f"podSecurityContext: {{ fsGroup: {group} }}").stdout
    assert f'secretName: "root", defaultMode: {mode}' in manifests
