"""The examples' locks and elections, with their fencing tokens."""

import base64
import json
import re
import signal
import subprocess

import pytest

from tests.examples.builds import LANGUAGES, example
from tests.examples.proxy import addresses, proxies_for
from tests.harness.cluster import Cluster
from tests.harness.waiting import eventually


def queue(cluster):
    """Returns the keys of the holder and of those that wait, oldest first."""
    response = cluster.ctl("get", "job/", "--prefix", "--sort-by=CREATE", "--write-out=json")
    return json.loads(response).get("kvs", [])


def token(program):
    program.wait_for_log("token ")
    return int(eventually("a token", lambda: re.search(r"^token (\d+)\n", program.log(), re.M))[1])


def send(program, line):
    program.popen.stdin.write(f"{line}\n".encode())


def account(cluster):
    return cluster.ctl("get", "account", "--print-value-only")


@pytest.mark.parametrize("recipe", ["lock", "elect"])
@pytest.mark.parametrize("language", LANGUAGES)
def test_a_paused_holder_is_fenced(sandbox, system, language, recipe):
    """A second program waits, takes over from the paused first, and alone can write."""
    # etcd does not confirm a key, but the rest of the recipes must work with it.
    command = example(language, with_key=system == "tenure")
    cluster = Cluster(sandbox, system=system).start()
    command += [addresses(proxies_for(language, cluster.members)), recipe, "job"]

    def start(name):
        program = sandbox.start(name, *command, stdin=subprocess.PIPE, bufsize=0)
        sandbox.enter_context(program.popen.stdin)
        return program

    first = start("first")
    assert [token(first)] == [key["create_revision"] for key in queue(cluster)]
    second = start("second")
    eventually("the second program waits", lambda: len(queue(cluster)) == 2)

    # Both keep their places while the cluster's leader is replaced. etcd is spared that: its Lock
    # and Election services report a timeout with the code Unknown, which the examples do not retry.
    if system == "tenure":
        cluster.leader().kill()
    send(first, "one")
    first.wait_for_log("wrote one")
    cluster.start()
    assert account(cluster) == "one"
    assert not re.search("^token ", second.log(), re.M)

    # The write and the expiry make the revision of the response differ from the token.
    first.send_signal(signal.SIGSTOP)
    assert token(second) > token(first)
    [holder] = queue(cluster)
    assert token(second) == holder["create_revision"]
    if recipe == "elect":
        assert base64.b64decode(holder["value"]).decode() == f"process {second.pid}"
    send(second, "two")
    second.wait_for_log("wrote two")

    send(first, "stale")
    first.send_signal(signal.SIGCONT)
    assert first.wait(120) != 0
    assert "the lock or the leadership was lost" in first.log()
    assert account(cluster) == "two"

    second.popen.stdin.close()
    second.finish(120)
    assert queue(cluster) == []
