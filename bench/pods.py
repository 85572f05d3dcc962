"""Creates pods of many workloads, and updates their status as a kubelet does."""

import http.client
import json
import random
import ssl
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import requests

from tests.harness.apiserver import TOKEN

WORKLOADS = 200
SYLLABLES = [first + second for first in "bcdfgklmnprstvz" for second in "aeiou"]


def word():
    return "".join(random.choices(SYLLABLES, k=random.randint(2, 5)))


def digits(count):
    return f"{random.getrandbits(4 * count):0{count}x}"


def some(least, most, make):
    return [make() for _ in range(random.randint(least, most))]


def container(volumes):
    probe = {
        "httpGet": {"path": "/" + word(), "port": random.randint(1024, 9999)},
        "periodSeconds": random.randint(5, 30),
    }
    return {
        "name": word() + "-" + word(),
        "image": f"registry.example/{word()}/{word()}@sha256:{digits(64)}",
        "args": some(0, 6, lambda: f"--{word()}-{word()}={word()}"),
        "env": some(
            2, 14, lambda: {"name": f"{word()}_{word()}".upper(), "value": f"{word()}.{word()}"}
        ),
        "resources": {"requests": {"cpu": f"{random.randint(1, 9)}00m", "memory": "512Mi"}},
        "readinessProbe": probe,
        "livenessProbe": probe,
        "volumeMounts": [
            {"name": volume["name"], "mountPath": "/etc/" + volume["name"]} for volume in volumes
        ],
    }


def workload():
    name = f"{word()}-{word()}-{digits(9)}"
    volumes = some(1, 4, lambda: {"name": word() + "-" + word(), "configMap": {"name": word()}})
    owner = {
        "apiVersion": "apps/v1",
        "kind": "ReplicaSet",
        "name": name,
        "uid": str(uuid.uuid4()),
        "controller": True,
    }
    metadata = {
        "generateName": name + "-",
        "labels": dict(some(3, 8, lambda: ("app.kubernetes.io/" + word(), word()))),
        "annotations": dict(some(1, 5, lambda: (f"{word()}.example/{word()}", digits(16)))),
        "ownerReferences": [owner],
    }
    return {
        "metadata": metadata,
        "spec": {"containers": some(1, 3, lambda: container(volumes)), "volumes": volumes},
    }


def status(pod, address, is_ready):
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    kinds = ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"]
    containers = [
        {
            "name": it["name"],
            "image": it["image"],
            "imageID": it["image"],
            "containerID": "containerd://" + digits(64),
            "ready": is_ready,
            "started": True,
            "restartCount": 0,
            "state": {"running": {"startedAt": now}},
        }
        for it in pod["spec"]["containers"]
    ]
    conditions = [
        {"type": kind, "status": str(is_ready or "Ready" not in kind), "lastTransitionTime": now}
        for kind in kinds
    ]
    return {
        "phase": "Running",
        "podIP": address,
        "startTime": now,
        "conditions": conditions,
        "containerStatuses": containers,
    }


def run_pods(apiserver, workloads):
    # `ApiServer.request` would spend most of the time on TLS handshakes.
    context = ssl.create_default_context(cafile=apiserver.certificate)
    address = apiserver.url.removeprefix("https://")
    connection = http.client.HTTPSConnection(address, context=context)

    def call(method, path, content_type, body):
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": content_type}
        connection.request(
            method, "/api/v1/namespaces/default/pods" + path, json.dumps(body), headers
        )
        response = connection.getresponse()
        result = json.load(response)
        assert response.status < 300 or result["reason"] == "AlreadyExists", result
        return result["metadata"].get("name")

    for _ in range(50):
        pod = random.choice(workloads)
        pod = {**pod, "spec": {**pod["spec"], "nodeName": f"node-{random.randrange(5000)}"}}
        name = call("POST", "?fieldManager=kube-controller-manager", "application/json", pod)
        address = "10." + ".".join(some(3, 3, lambda: str(random.randint(1, 254))))
        for is_ready in [False, True, False, True] if name else []:
            patch = {"status": status(pod, address, is_ready)}
            call(
                "PATCH",
                f"/{name}/status?fieldManager=kubelet",
                "application/merge-patch+json",
                patch,
            )


def stored_bytes(member):
    response = requests.post(f"{member.url}/v3/maintenance/status", json={}, timeout=60)
    return int(response.json()["dbSize"])


def fill_with_pods(apiserver, member, goal_bytes):
    """Writes through `apiserver` until the store of `member` holds `goal_bytes`."""
    workloads = [workload() for _ in range(WORKLOADS)]
    with ThreadPoolExecutor(4) as pool:
        while stored_bytes(member) < goal_bytes:
            list(pool.map(lambda _: run_pods(apiserver, workloads), range(4)))
