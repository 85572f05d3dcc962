"""Validates the chart's objects with kube-apiserver, and then runs them as Kubernetes would.

Each pod is a process with its own loopback address, and each volume is a directory.
"""

import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path

TENURE, WORK = sys.argv[1], Path(sys.argv[2])
CLIENT_PORT, METRICS_PORT, ZOOKEEPER_PORT = 25579, 25581, 25582
SETTINGS = f"ports.client={CLIENT_PORT},ports.peer=25580,ports.metrics={METRICS_PORT},snapshots.enabled=true"
SETTINGS += f",zookeeper.enabled=true,ports.zookeeper={ZOOKEEPER_PORT}"
TLS = "tls.serverSecret=s,tls.adminSecret=a,tls.peerSecret=p"
BACKUP = f"backup.url=file://{WORK}/bucket,backup.keySecret=b"
MONITORING = "monitoring.serviceMonitor=true,monitoring.alerts=true"


def api(path, body, content_type="application/yaml"):
    headers = {"Authorization": "Bearer test", "Content-Type": content_type}
    request = urllib.request.Request(f"https://127.0.0.1:25543/{path}", body.encode(), headers)
    try:
        return json.load(urllib.request.urlopen(request, context=ssl._create_unverified_context()))
    except urllib.error.HTTPError as error:
        sys.exit(f"{path}: {error.read().decode()}\n{body}")


def define(kind):
    """Defines a stand-in for a custom resource of the Prometheus operator, without its schema."""
    plural, schema = kind.lower() + "s", {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    spec = {"group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": [version]}
    body = {"metadata": {"name": f"{plural}.monitoring.coreos.com"}, "spec": spec}
    api("apis/apiextensions.k8s.io/v1/customresourcedefinitions", json.dumps(body), "application/json")


def render(settings, *flags):
    """Returns a release's objects as kube-apiserver would store them, by kind and by kind/name."""
    words = ["helm", "template", "db", os.environ["CHART"], "--set", f"{SETTINGS},{settings}", *flags]
    objects = {}
    for text in subprocess.run(words, check=True, capture_output=True, text=True).stdout.split("\n---\n"):
        version, kind = (re.search(rf"^{key}: (\S+)", text, re.M)[1] for key in ("apiVersion", "kind"))
        group = "api/v1" if version == "v1" else f"apis/{version}"
        objects[kind] = api(f"{group}/namespaces/default/{kind.lower()}s?dryRun=All&fieldValidation=Strict", text)
        objects[f"{kind}/{objects[kind]['metadata']['name']}"] = objects[kind]
    return objects


def address(number):
    return f"127.0.0.{10 + number}"


def eventually(what, holds):
    end = time.time() + 90
    while not holds():
        if time.time() > end:
            logs = [f"---- {log.name}\n{log.read_text()[-2000:]}" for log in sorted(WORK.glob("pod*.log"))]
            sys.exit("\n".join(logs + [f"FAILED: {what}"]))
        time.sleep(0.2)
    print("ok:", what, flush=True)


class Release:
    def __init__(self, settings):
        self.settings, self.pods, self.objects = settings, {}, render(settings)

    def launch(self, template, number, log):
        """Starts the container of a pod template."""
        [container] = template["spec"]["containers"]
        name = f"db-tenure-{number}"
        env = dict(self.objects["ConfigMap"]["data"]) if "envFrom" in container else {}
        env |= {variable["name"]: variable.get("value", name) for variable in container.get("env", [])}

        def local(text):
            text = text.replace("$(POD_NAME)", name).replace("0.0.0.0", address(number))
            text = re.sub(r"db-tenure-(\d+)\.db-tenure-headless\.default\.svc\.cluster\.local", lambda it: address(int(it[1])), text)
            text = text.replace("db-tenure.default.svc.cluster.local", address(0))
            for mount in container.get("volumeMounts", []):
                directories = {"data": f"volume{number}", "snapshots": "snapshots", "replay": "replay"}
                volume = WORK / directories.get(mount["name"], "secret")
                volume.mkdir(exist_ok=True)
                text = re.sub(rf"(^|=){mount['mountPath']}(/|$)", rf"\1{volume}\2", text)
            return text

        words, env = [TENURE, *map(local, container["args"])], {key: local(value) for key, value in env.items()}
        return subprocess.Popen(words, env=env, stdout=(output := open(WORK / log, "a")), stderr=output)

    def run_cron_job(self, name):
        """Runs the pod of a CronJob once, and returns whether it has succeeded."""
        job = self.objects[f"CronJob/db-tenure-{name}"]["spec"]["jobTemplate"]
        return self.launch(job["spec"]["template"], 0, f"pod-{name}.log").wait() == 0

    def ctl(self, *words):
        template = json.loads(json.dumps(self.objects["Job"]["spec"]["template"]))
        template["spec"]["containers"][0]["args"] = words
        (WORK / "ctl.log").write_text("")
        return (WORK / "ctl.log").read_text() if self.launch(template, 0, "ctl.log").wait() == 0 else ""

    def zk(self, *words):
        [port] = [port["port"] for port in self.objects["Service"]["spec"]["ports"] if port["name"] == "zookeeper"]
        flags, secret = [f"--server={address(0)}:{port}"], WORK / "secret"
        if TLS in self.settings:
            flags = [f"--server=tls://{address(0)}:{port}", f"--ca-file={secret}/ca.crt", f"--cert-file={secret}/tls.crt", f"--key-file={secret}/tls.key"]
        return subprocess.run([TENURE, "zk", *flags, *words], capture_output=True, text=True).stdout

    def members(self):
        return json.loads(self.ctl("member", "list", "-w", "json") or "{}").get("members", [])

    def keep_running(self, numbers):
        for number in numbers:
            if number not in self.pods or self.pods[number].poll() is not None:
                self.pods[number] = self.launch(self.objects["StatefulSet"]["spec"]["template"], number, f"pod{number}.log")

    def is_ready(self, numbers):
        self.keep_running(numbers)
        path = self.objects["StatefulSet"]["spec"]["template"]["spec"]["containers"][0]["readinessProbe"]["httpGet"]["path"]
        try:
            return all(urllib.request.urlopen(f"http://{address(it)}:{METRICS_PORT}{path}", timeout=10) for it in numbers)
        except OSError:
            return False

    def settle(self, what):
        numbers = range(self.objects["StatefulSet"]["spec"]["replicas"])
        names = [f"db-tenure-{number}" for number in numbers]
        eventually(what, lambda: self.is_ready(numbers) and sorted(it.get("name", "") for it in self.members()) == names)

    def delete(self, number, with_volume):
        pod = self.pods.pop(number)
        pod.kill()
        pod.wait()
        if with_volume:
            shutil.rmtree(WORK / f"volume{number}")

    def upgrade(self, replicas):
        before, self.objects = self.objects, render(f"{self.settings},replicas={replicas}", "--is-upgrade")
        assert before["StatefulSet"]["spec"]["template"] == self.objects["StatefulSet"]["spec"]["template"], "scaling restarts pods"
        eventually("the hook succeeds", lambda: self.launch(self.objects["Job"]["spec"]["template"], 0, "pod-hook.log").wait() == 0)
        for number in [number for number in self.pods if number >= replicas]:
            self.delete(number, with_volume=True)
        self.settle(f"it has {replicas} members")

    def play(self):
        eventually("two of three pods are a cluster", lambda: self.is_ready([0, 1]))
        self.settle("the third one starts late")
        assert self.ctl("put", "key", "value")
        assert self.zk("create", "/znode", "data") == "/znode\n"
        if TLS in self.settings:
            for words in ["user add root --no-password", "role add root", "user grant-role root root", "auth enable"]:
                assert self.ctl(*words.split()), words
        self.delete(1, with_volume=True)
        self.settle("a pod that has lost its volume rejoins")
        for number in range(3):
            self.delete(number, with_volume=number == 2)
        self.keep_running([2])
        eventually("alone, it takes the cluster for a new one", (WORK / "volume2/data/member/identity").exists)
        self.settle("it rejoins when the others are back")
        self.upgrade(5)
        self.delete(0, with_volume=True)
        self.settle("the first pod rejoins")
        self.upgrade(1)
        self.upgrade(3)
        assert self.ctl("get", "key") == "key\nvalue\n"
        eventually("the ZooKeeper port has the znode", lambda: self.zk("get", "/znode") == "data\n")
        assert self.run_cron_job("hourly")
        [snapshot] = (WORK / "snapshots").iterdir()
        eventually("the scheduled snapshot has the key", lambda: '"totalKey":1,' in self.ctl("snapshot", "status", str(snapshot), "-w", "json"))
        if BACKUP in self.settings:
            eventually("the scheduled replay of the backup succeeds", lambda: self.run_cron_job("verify"))
            assert any(WORK.glob("bucket/*/replay-*-1")), "the result is recorded"


def main():
    define("ServiceMonitor")
    define("PrometheusRule")
    time.sleep(3)
    rules = render(f"{MONITORING},rootPasswordSecret=r")["PrometheusRule"]["spec"]["groups"][0]["rules"]
    assert 'job="default/db-tenure"' in rules[0]["expr"], rules
    (secret := WORK / "secret").mkdir()
    names = ",".join(f"IP:{it}" for it in ["127.0.0.1", *map(address, range(5))])
    subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=root", "-addext", f"subjectAltName={names}",
                    "-keyout", secret / "tls.key", "-out", secret / "tls.crt"], check=True, capture_output=True)
    shutil.copy(secret / "tls.crt", secret / "ca.crt")
    (secret / "key").write_text(os.urandom(32).hex())
    (WORK / "bucket").mkdir()
    for settings in ["replicas=3", f"{TLS},{BACKUP}"]:
        release = Release(settings)
        try:
            release.play()
        finally:
            for number in list(release.pods):
                release.delete(number, with_volume=True)


main()
