"""Two kube-apiservers on one cluster, of which one floods it.

Each has its own user and prefix. The noisy one creates ConfigMaps, while the quiet one updates
leases. Tenure runs with a quota and a write rate for the noisy tenant, and with the quota alone;
etcd has neither. Fails if Tenure fails a quiet write, or if the quota is not reached. Needs
micromamba.
"""

import time
from functools import partial

from bench.rounds import add_rounds, parse_figures, run_rounds, table
from bench.servers import new_cluster
from tests.harness import programs
from tests.harness.apiserver import ApiServer
from tests.harness.processes import output, run

RATE, QUOTA, ETCD = VARIANTS = ["quota and rate", "quota alone", "etcd"]
P99 = "quiet: p99, ms"
FAILED = "quiet: failed writes"
OVER_QUOTA = "noisy: over the quota"
FIGURES = ["quiet: median, ms", P99, FAILED, "noisy: created", OVER_QUOTA, "noisy: other failures"]


def add_arguments(parser):
    add_rounds(parser, seconds=30)


def main(options):
    results = run_rounds(options.rounds, VARIANTS, partial(measure, options.seconds))
    rows = [[figure, *results.medians(figure, VARIANTS)] for figure in FIGURES]
    rows.append(["quiet: p99, ratio to etcd", *(results.ratio(P99, it) for it in VARIANTS)])
    print(table(["", *VARIANTS], rows))
    for variant in (RATE, QUOTA):
        assert not any(results.values[FAILED][variant]), f"{variant}: a quiet write has failed"
        assert all(results.values[OVER_QUOTA][variant]), f"{variant}: the quota was not reached"


def measure(seconds, sandbox, variant):
    generator = programs.go("bench", "./tenants")
    cluster = new_cluster(sandbox, "etcd" if variant == ETCD else "Tenure", tls=True).start()
    enable_users(cluster)
    if variant != ETCD:
        cluster.ctl("quota", "set", "/noisy/", "--bytes=30MB")
    if variant == RATE:
        cluster.ctl("quota", "set-rate", "noisy", "--bytes=1MB")
    noisy = start_tenant(cluster, "noisy")
    # A flooded kube-apiserver would have its own machine. Here it must not take others' CPU time.
    run("chrt", "--all-tasks", "--idle", "--pid", 0, noisy.process.pid)
    quiet = start_tenant(cluster, "quiet")
    time.sleep(5)
    return parse_figures(output(generator, noisy.url, quiet.url, seconds), FIGURES)


def enable_users(cluster):
    """Gives each user a prefix, and makes `cluster.ctl` act as root."""
    cert, key = cluster.certificates.issue("root", "root")
    cluster.client_flags = [f"--cacert={cluster.certificates.ca}", f"--cert={cert}", f"--key={key}"]
    for user in ("root", "noisy", "quiet"):
        cluster.ctl("user", "add", user, "--no-password")
        cluster.ctl("role", "add", user)
        cluster.ctl("role", "grant-permission", user, "readwrite", f"/{user}/", "--prefix")
        cluster.ctl("user", "grant-role", user, user)
    cluster.ctl("auth", "enable")


def start_tenant(cluster, user):
    cert, key = cluster.certificates.issue(user, user)
    flags = [
        f"--etcd-prefix=/{user}",
        # Only root may compact.
        "--etcd-compaction-interval=0",
        f"--etcd-cafile={cluster.certificates.ca}",
        f"--etcd-certfile={cert}",
        f"--etcd-keyfile={key}",
    ]
    return ApiServer(cluster.sandbox, cluster.endpoints, *flags, name=user)
