"""A Kubernetes namespace on the node. Knows nothing about the chart."""

import contextlib
import json
import shutil
import time
from pathlib import Path

from tests.harness.processes import CommandFailed, run
from tests.harness.waiting import eventually

RESTRICTED = {
    "runAsNonRoot": True,
    "runAsUser": 10001,
    "readOnlyRootFilesystem": True,
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}


def wait_for(what, condition, seconds=240):
    """`eventually` at the pace of Kubernetes. A failed assertion is not retried."""
    errors = (CommandFailed, OSError)
    return eventually(what, condition, seconds=seconds, interval=2, retry_on=errors)


def holds(what, condition, seconds):
    """Asserts that `condition` stays true."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        assert condition(), f"no longer true: {what}"
        time.sleep(2)


class Namespace:
    """A namespace at the Pod Security level `restricted`, which ends with the sandbox."""

    def __init__(self, node, sandbox, name):
        self.node = node
        self.sandbox = sandbox
        self.name = name
        self.logs = node.logs / name
        self.logs.mkdir()
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.create({"kind": "Namespace", "metadata": {"name": name, "labels": labels}})
        sandbox.callback(self._delete)
        self.create(*(self.new_volume(number) for number in range(12)))

    def new_volume(self, number):
        """Returns a volume that any claim can bind once. Unlike `hostPath`, it obeys `fsGroup`."""
        path = self.node.state / self.name / f"volume-{number}"
        path.mkdir(parents=True)
        anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
        spec = {
            "storageClassName": "local",
            "capacity": {"storage": "32Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(path)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}},
        }
        metadata = {"name": f"{self.name}-{number}"}
        return {"kind": "PersistentVolume", "metadata": metadata, "spec": spec}

    def kubectl(self, *words, input=None):
        return run("kubectl", "--namespace", self.name, *words, input=input, timeout=600).stdout

    def get(self, *words):
        return json.loads(self.kubectl("get", *words, "--output=json"))

    def create(self, *objects):
        """Creates or updates objects."""
        text = "\n".join(json.dumps({"apiVersion": "v1", **it}) for it in objects)
        self.kubectl("apply", "--server-side", "--filename=-", input=text)

    def secret(self, name, data):
        self.create({"kind": "Secret", "metadata": {"name": name}, "stringData": data})
        return name

    def all_pods(self):
        """Returns the pods by name."""
        pods = self.node.get(f"/api/v1/namespaces/{self.name}/pods")["items"]
        return {pod["metadata"]["name"]: pod for pod in pods}

    def start_pod(self, name, container, **spec):
        defaults = {"name": "main", "imagePullPolicy": "Never", "securityContext": RESTRICTED}
        spec |= {"containers": [defaults | container], "terminationGracePeriodSeconds": 1}
        wait_for("the default account", lambda: self.get("serviceaccount", "default"))
        self.create({"kind": "Pod", "metadata": {"name": name}, "spec": spec})
        wait_for(f"the pod {name}", lambda: is_ready(self.all_pods()[name]))

    def claim_path(self, claim):
        volume = self.get("pvc", claim)["spec"]["volumeName"]
        return Path(self.get("pv", volume)["spec"]["local"]["path"])

    def spawn(self, name, *command, **options):
        """Starts a process beside the node. Like the node, it ends if the test run is killed."""
        return self.sandbox.start(name, "setpriv", "--pdeathsig=KILL", *command, **options)

    def keep_logs(self):
        """Links the logs of the containers, which the kubelet deletes with their pods."""
        with contextlib.suppress(FileNotFoundError):
            for file in self.node.logs.glob(f"pods/{self.name}_*/*/*.log"):
                link = self.logs / f"{file.parts[-3].split('_')[1]}.{file.stat().st_ino}.log"
                if not link.exists():
                    link.hardlink_to(file)

    def _delete(self):
        for file in self.sandbox.path.glob("*.log"):
            shutil.copy(file, self.logs)
        self.keep_logs()
        state = self.kubectl("get", "pods,pvc,jobs,events", "--output=wide")
        (self.logs / "state").write_text(state)
        # The garbage collector would delete the pods with their own grace period of an hour.
        self.kubectl("delete", "statefulsets,cronjobs,jobs", "--all", "--cascade=orphan")
        self.kubectl("delete", "pods", "--all", "--grace-period=1", "--wait=false")
        self.kubectl("delete", "namespace", self.name, "--wait=false", "--ignore-not-found")
        wait_for("the deletion of all pods", lambda: not self.all_pods())
        wait_for("the end of all containers", lambda: not self.node.ctr("tasks", "list", "--quiet"))


def is_terminating(pod):
    return "deletionTimestamp" in pod["metadata"]


def is_ready(pod):
    conditions = {it["type"]: it["status"] for it in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and not is_terminating(pod)


def is_running(pod):
    return any("running" in it["state"] for it in pod["status"].get("containerStatuses", []))


def restarts(pod):
    return sum(it["restartCount"] for it in pod["status"].get("containerStatuses", []))
