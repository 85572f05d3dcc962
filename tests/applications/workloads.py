"""What kube-apiserver and Patroni must do across a disruption of their cluster.

A workload calls `disrupt` while its application runs. The application connects to all members, or
to the member `only`.
"""

import json
import time
from concurrent.futures import ThreadPoolExecutor

from tests.harness.apiserver import CONFIG_MAPS, ApiServer
from tests.harness.patroni import Patroni
from tests.harness.waiting import eventually


def kubernetes(cluster, disrupt, only=None):
    """No write fails, a watch sees each object once, and the history is compacted."""
    api = start_apiserver(cluster.sandbox, only.url if only else cluster.endpoints)
    names = [f"map-{number:02}" for number in range(40)]

    def create_all():
        for name in names:
            api.create_config_map(name)
            time.sleep(0.5)

    with watch_config_maps(api) as watch, ThreadPoolExecutor(1) as executor:
        writer = executor.submit(create_all)
        time.sleep(2)
        disrupt()
        writer.result()
        assert names_until(watch, names[-1]) == names
    eventually("a list has all objects", lambda: api.config_maps() == names)
    eventually("a compaction ends", lambda: "finished scheduled compaction" in cluster.logs())
    eventually("kube-apiserver is still ready", lambda: api.get("readyz"))


def patroni(cluster, disrupt, only=None):
    """The primary keeps its lock, and the replica takes over only when the primary dies."""
    hosts = {"hosts": only.address, "use_proxies": True} if only else {"hosts": cluster.addresses}
    primary = Patroni(cluster.sandbox, "pg1", {"etcd3": hosts})
    eventually("there is a primary", lambda: primary.has_role("primary"))
    replica = Patroni(cluster.sandbox, "pg2", {"etcd3": hosts})
    eventually("there is a replica", lambda: replica.has_role("replica"))

    disrupt()
    # Twelve rounds take longer than the lease's TTL.
    rounds = primary.rounds_as_leader() + 12
    eventually("the primary keeps its lock", lambda: primary.rounds_as_leader() > rounds)
    assert "demot" not in primary.process.log().lower()

    primary.kill()
    eventually("the replica takes over", lambda: replica.has_role("primary"))


def start_apiserver(sandbox, endpoints):
    api = ApiServer(sandbox, endpoints, "--etcd-compaction-interval=3s")
    eventually("kube-apiserver is ready", lambda: api.get("readyz"))
    return api


def watch_config_maps(api):
    """Opens a watch, whose events wait in the socket until `names_until` reads them."""
    return api.get(CONFIG_MAPS, params={"watch": 1}, stream=True, timeout=180)


def names_until(watch, last):
    """Returns the names of the objects in the events of a watch, up to the name `last`."""
    names = []
    for event in map(json.loads, watch.iter_lines()):
        assert event["type"] == "ADDED", event
        names.append(event["object"]["metadata"]["name"])
        if names[-1] == last:
            break
    return names
