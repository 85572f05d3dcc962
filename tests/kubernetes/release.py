"""A release of the chart, the faults that cases inject, and the check of its data."""

import contextlib
import functools
import itertools
import json
import time
from collections import namedtuple

from tests.harness.certificates import Certificates
from tests.harness.processes import run
from tests.helm.chart import CHART
from tests.kubernetes.kube import (
    Namespace,
    holds,
    is_ready,
    is_running,
    restarts,
    wait_for,
)

NAME = "db-tenure"
STATEFULSET = f"statefulset/{NAME}"
# The longest time without an acknowledged write that still counts as available. It allows for an
# election and the client's timeouts on a busy machine, but not for a name in the DNS cache.
MAX_PAUSE_SECONDS = 15

Write = namedtuple("Write", "key revision time")


def merged(old, new):
    if not (isinstance(old, dict) and isinstance(new, dict)):
        return new
    return old | {key: merged(old.get(key), value) for key, value in new.items()}


class Release(Namespace):
    """The release `db` in its own namespace. Pods are identified by their ordinals."""

    def __init__(self, node, sandbox, name):
        super().__init__(node, sandbox, name)
        self.values = {
            "image": {"repository": "localhost/tenure", "tag": "latest", "pullPolicy": "Never"},
            "resources": {"requests": {"cpu": "40m", "memory": "64Mi"}},
            "allowAnonymous": True,
        }
        self.service = f"{NAME}.{name}.svc.cluster.local"
        self.domain = f"{NAME}-headless.{name}.svc.cluster.local"
        self.scheme = "http"
        # The flags of etcdctl and of the writer for TLS and authentication.
        self.credentials = []
        self.writers = []
        # The acknowledged keys that a restore was meant to discard.
        self.discarded = set()

    @functools.cached_property
    def authority(self):
        """The CA of this release's certificates."""
        return Certificates(self.sandbox.path)

    def helm(self, *words, input=None):
        return run("helm", "--namespace", self.name, *words, input=input, timeout=600).stdout

    def with_chart(self, words, values):
        self.values = merged(self.values, values)
        text = json.dumps(self.values)
        return self.helm(*words, "db", CHART, "--values=-", input=text)

    def upgrade(self, *flags, **values):
        """Installs or upgrades the release, with `values` added to the earlier ones."""
        return self.with_chart(["upgrade", "--install", *flags], values)

    def apply(self, **values):
        """Does the same as a GitOps tool would."""
        self.kubectl("apply", "--filename=-", input=self.with_chart(["template"], values))

    def deploy(self, *flags, **values):
        self.upgrade(*flags, **values)
        self.check()

    def scale(self, replicas):
        self.kubectl("scale", STATEFULSET, f"--replicas={replicas}")

    def uninstall(self):
        self.helm("uninstall", "db")
        self.wait_for_no_pods()

    def wait_for_no_pods(self):
        wait_for("all pods to stop", lambda: not self.pods(), 90)

    def pods(self):
        self.keep_logs()
        pods = {name.removeprefix(f"{NAME}-"): pod for name, pod in self.all_pods().items()}
        return {int(suffix): pod for suffix, pod in pods.items() if suffix.isdigit()}

    def pods_that(self, predicate):
        return {ordinal for ordinal, pod in self.pods().items() if predicate(pod)}

    def incarnations(self):
        """Returns a value for each pod that changes when its container restarts."""
        return {at: (pod["metadata"]["uid"], restarts(pod)) for at, pod in self.pods().items()}

    def tenure(self, ordinal, *words):
        return self.kubectl("exec", f"{NAME}-{ordinal}", "--", "tenure", *words)

    def run_cron_job(self, name):
        job = f"{name}-{time.monotonic_ns()}"
        self.kubectl("create", "job", job, f"--from=cronjob/{NAME}-{name}")
        self.kubectl("wait", f"job/{job}", "--for=condition=Complete", "--timeout=120s")

    # Faults

    def delete(self, *ordinals, kill=False):
        """Deletes pods, and waits until they are gone. `kill` cuts the grace period short."""
        flags = ["--grace-period=1"] if kill else []

        def uids():
            return {pod["metadata"]["uid"] for at, pod in self.pods().items() if at in ordinals}

        old = uids()
        # kubectl's own wait can go on after a pod was replaced by one with the same name.
        self.kubectl("delete", "--wait=false", *flags, *(f"pod/{NAME}-{at}" for at in ordinals))
        wait_for("the pods to be deleted", lambda: not old & uids(), 90)

    def lose_volumes(self, *ordinals):
        self.kubectl("delete", "--wait=false", *(f"pvc/data-{NAME}-{at}" for at in ordinals))
        self.delete(*ordinals, kill=True)
        wait_for("pods with new volumes", lambda: self.pods_that(is_running) >= set(ordinals))

    @contextlib.contextmanager
    def down(self, ordinal):
        """Kills a pod, and keeps it from starting: its volume cannot be mounted."""
        path = self.claim_path(f"data-{NAME}-{ordinal}")
        hidden = path.rename(f"{path}.hidden")
        self.delete(ordinal, kill=True)
        yield
        assert ordinal not in self.pods_that(is_running), "the pod did not stay down"
        hidden.rename(path)
        # The kubelet would retry only after a long backoff.
        if ordinal in self.pods():
            self.delete(ordinal, kill=True)

    # Clients

    def endpoint(self, ordinal=None):
        host = self.service if ordinal is None else f"{NAME}-{ordinal}.{self.domain}"
        return f"--endpoints={self.scheme}://{host}:2379"

    def ctl(self, *words, at=None):
        return run("etcdctl", self.endpoint(at), *self.credentials, *words, timeout=600).stdout

    def members(self):
        return json.loads(self.ctl("member", "list", "--write-out=json"))["members"]

    def member_ids(self):
        return {
            member.get("name"): member["ID"] for member in wait_for("the members", self.members)
        }

    def start_writer(self):
        """Starts another writer, with the current credentials."""
        name = f"writer-{len(self.writers)}"
        self.writers.append(name)
        command = ["writer", self.endpoint(), *self.credentials, f"/writes/{name}/"]
        with open(self.logs / f"{name}.out", "w") as acknowledged:
            self.spawn(name, *command, stdout=acknowledged)

    def writes(self):
        """Returns all acknowledged writes, oldest first."""
        writes = []
        for name in self.writers:
            previous = 0
            for line in (self.logs / f"{name}.out").read_text().split("\n")[:-1]:
                key, revision, milliseconds = line.split()
                assert int(revision) > previous, f"the revision fell from {previous} to {revision}"
                previous = int(revision)
                writes.append(Write(key, previous, int(milliseconds) / 1000))
        return sorted(writes, key=lambda write: write.time)

    def wait_for_writes(self):
        count = len(self.writes())
        wait_for("acknowledged writes", lambda: len(self.writes()) >= count + 5)

    def stored_keys(self, at=None):
        return set(self.ctl("get", "--prefix", "/writes/", "--print-value-only", at=at).split())

    # Checks

    @contextlib.contextmanager
    def available(self):
        """Asserts that writes are acknowledged throughout the block."""
        start = time.time()
        yield
        times = [start, *(it.time for it in self.writes() if it.time > start), time.time()]
        pause, since = max((later - it, it) for it, later in itertools.pairwise(times))
        assert pause < MAX_PAUSE_SECONDS, f"no writes for {pause:.0f} s from {time.ctime(since)}"

    def check_unavailable(self, seconds=50):
        """Asserts that no write is acknowledged, for longer than DNS caches a name."""
        count = len(self.writes())
        holds("no write is acknowledged", lambda: len(self.writes()) == count, seconds)

    def wait_for_rollout(self):
        """Waits until exactly the declared pods are up to date and ready, and returns them."""

        def observed():
            it = self.get(STATEFULSET)
            return it["status"].get("observedGeneration") == it["metadata"]["generation"] and it

        def is_done(pod):
            revision = pod["metadata"]["labels"]["controller-revision-hash"]
            return is_ready(pod) and revision == statefulset["status"]["updateRevision"]

        statefulset = wait_for("the StatefulSet's controller", observed)
        declared = set(range(statefulset["spec"]["replicas"]))
        wait_for(
            "the rollout", lambda: self.pods_that(is_done) == declared == set(self.pods()), 300
        )
        return declared

    def check(self):
        """Asserts that the declared pods become the voters, and have all acknowledged writes."""

        def has_declared_voters():
            members = [(it.get("name", ""), "isLearner" in it) for it in self.members()]
            return sorted(members) == [(f"{NAME}-{at}", False) for at in sorted(declared)]

        if not self.writers:
            self.start_writer()
        declared = self.wait_for_rollout()
        wait_for("the declared voters", has_declared_voters)
        self.wait_for_writes()
        for ordinal in declared:
            self.check_data(ordinal)

    def check_data(self, at=None):
        expected = {write.key for write in self.writes()} - self.discarded
        stored = wait_for(f"a read from pod {at}", lambda: self.stored_keys(at))
        assert expected <= stored, f"pod {at} lacks {len(expected - stored)} acknowledged writes"
        assert not stored & self.discarded, f"pod {at} has writes that a restore has discarded"
