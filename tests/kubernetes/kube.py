"""Runs programs, and uses the API server of the node. Knows nothing about the chart."""

import functools
import http.client
import json
import os
import ssl
import subprocess
import time
from pathlib import Path

ADDRESS = "192.0.2.1"
PKI = "/etc/kubernetes/pki"
RESTRICTED = {
    "runAsNonRoot": True,
    "runAsUser": 10001,
    "readOnlyRootFilesystem": True,
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}


class Failed(Exception):
    """A program has exited with an error."""


def run(*command, stdin=""):
    """Returns the output of a command, or raises `Failed`."""
    words = [str(word) for word in command]
    done = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=600)
    if done.returncode:
        raise Failed(f"{' '.join(words)}: {done.stdout[-1000:]}{done.stderr[-2000:]}")
    return done.stdout


def refused(message, action):
    """Asserts that `action` fails with `message`."""
    try:
        action()
    except Failed as error:
        assert message in str(error), f"expected '{message}': {error}"
    else:
        raise AssertionError(f"succeeded, instead of failing with '{message}'")


def wait(what, condition, seconds=240):
    """Returns the first true result of `condition`, which may fail until then."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            if result := condition():
                return result
        except (Failed, OSError) as error:
            result = error
        assert time.monotonic() < deadline, f"timed out waiting for {what}: {result}"
        time.sleep(2)


def holds(what, condition, seconds):
    """Asserts that `condition` stays true."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        assert condition(), f"no longer true: {what}"
        time.sleep(2)


@functools.cache
def administrator():
    """Returns a TLS context with the credentials of $KUBECONFIG."""
    template = "{{range (index .users 0).user}}{{base64decode .}}{{end}}"
    file = Path(os.environ["NODE"], "administrator.pem")
    file.write_text(run("kubectl", "config", "view", "--raw", f"--output=go-template={template}"))
    context = ssl.create_default_context(cafile=f"{PKI}/ca.crt")
    context.load_cert_chain(file)
    return context


class Namespace:
    """A namespace at the Pod Security level `restricted`, with volumes, files and processes."""

    def __init__(self, name):
        self.name = name
        self.directory = Path("/var/lib/scenarios", name)
        self.logs = Path("/var/log/scenarios", name)
        self.processes = []
        self.logs.mkdir(parents=True)
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.create({"kind": "Namespace", "metadata": {"name": name, "labels": labels}})
        self.create(*(self.new_volume(number) for number in range(12)))

    def new_volume(self, number):
        """Returns a volume that any claim can bind once. Unlike `hostPath`, it obeys `fsGroup`."""
        path = self.directory / f"volume-{number}"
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

    def kubectl(self, *words, stdin=""):
        return run("kubectl", "--namespace", self.name, *words, stdin=stdin)

    def get(self, *words):
        return json.loads(self.kubectl("get", *words, "--output=json"))

    def create(self, *objects):
        """Creates or updates objects."""
        text = "\n".join(json.dumps({"apiVersion": "v1", **it}) for it in objects)
        self.kubectl("apply", "--server-side", "--filename=-", stdin=text)

    def secret(self, name, data):
        self.create({"kind": "Secret", "metadata": {"name": name}, "stringData": data})
        return name

    def all_pods(self):
        """Returns the pods by name. This is polled, and kubectl would cost too much for that."""
        connection = http.client.HTTPSConnection(ADDRESS, 6443, timeout=60, context=administrator())
        connection.request("GET", f"/api/v1/namespaces/{self.name}/pods")
        pods = json.load(connection.getresponse())["items"]
        connection.close()
        return {pod["metadata"]["name"]: pod for pod in pods}

    def start_pod(self, name, container, **spec):
        defaults = {"name": "main", "imagePullPolicy": "Never", "securityContext": RESTRICTED}
        spec |= {"containers": [defaults | container], "terminationGracePeriodSeconds": 1}
        wait("the default account", lambda: self.get("serviceaccount", "default"))
        self.create({"kind": "Pod", "metadata": {"name": name}, "spec": spec})
        wait(f"the pod {name}", lambda: is_ready(self.all_pods()[name]))

    def claim_path(self, claim):
        volume = self.get("pvc", claim)["spec"]["volumeName"]
        return Path(self.get("pv", volume)["spec"]["local"]["path"])

    def spawn(self, name, *command):
        """Starts a process on the node, with its output in NAME.out and NAME.err."""
        with open(self.logs / f"{name}.out", "w") as out:
            with open(self.logs / f"{name}.err", "w") as err:
                self.processes.append(subprocess.Popen(command, stdout=out, stderr=err))
        return self.processes[-1]

    def keep_logs(self):
        """Links the logs of the containers, which the kubelet deletes with their pods."""
        try:
            for file in Path("/var/log/pods").glob(f"{self.name}_*/*/*.log"):
                link = self.logs / f"{file.parts[-3].split('_')[1]}.{file.stat().st_ino}.log"
                if not link.exists():
                    os.link(file, link)
        except (FileNotFoundError, FileExistsError):
            pass

    def close(self):
        for process in self.processes:
            process.kill()
            process.wait()
        self.keep_logs()
        state = self.kubectl("get", "pods,pvc,jobs,events", "--output=wide")
        (self.logs / "state").write_text(state)
        self.kubectl("delete", "statefulsets,cronjobs,jobs", "--all", "--wait=false")
        self.kubectl("delete", "pods", "--all", "--grace-period=1", "--wait=false")
        self.kubectl("delete", "namespace", self.name, "--wait=false", "--ignore-not-found")


def is_terminating(pod):
    return "deletionTimestamp" in pod["metadata"]


def is_ready(pod):
    conditions = {it["type"]: it["status"] for it in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and not is_terminating(pod)


def is_running(pod):
    return any("running" in it["state"] for it in pod["status"].get("containerStatuses", []))


def restarts(pod):
    return sum(it["restartCount"] for it in pod["status"].get("containerStatuses", []))
