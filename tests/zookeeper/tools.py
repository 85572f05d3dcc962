"""Command-line clients, and other steps that the cases of ZooKeeper's protocol share."""

import contextlib
import re
import subprocess

from kazoo.client import KazooClient

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import output, run
from tests.harness.zookeeper import Ensemble, four_letter_word
from tests.zookeeper import wire

# The id of the user `u` with the password `p`, in the scheme `digest`.
DIGEST_ID = "u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ="


def reference_server(sandbox, *jvm_options):
    """Returns a standalone ZooKeeper that does not fsync, and never deletes an empty container."""
    options = ["-Dzookeeper.forceSync=no", "-Dznode.container.checkIntervalMs=999999999"]
    return Ensemble(sandbox, 1, *options, *jvm_options)


def zk(servers, *arguments, **options):
    """Runs `tenure zk` with options of `run`, and returns its output."""
    return output(programs.tenure(), "zk", "--server", servers, *arguments, **options)


def zkcli_command(servers, *jvm_options):
    java = ["java", "-Dzookeeper.fips-mode=false", "-cp", programs.class_path("zookeeper")]
    main = "org.apache.zookeeper.ZooKeeperMain"
    return [*java, *jvm_options, main, "-server", servers, "-waitforconnection"]


def zkcli(servers, *commands, jvm_options=(), check=True):
    """Runs commands in zkCli, and returns its output and errors. `check` applies to the last."""
    script = "".join(f"{command}\n" for command in commands)
    command = zkcli_command(servers, *jvm_options)
    return output(*command, input=script, stderr=subprocess.STDOUT, check=check, timeout=180)


@contextlib.contextmanager
def kazoo_client(servers, **options):
    client = KazooClient(servers, **options)
    client.start(60)
    try:
        yield client
    finally:
        client.stop()
        client.close()


def mntr(server):
    """Returns the values in a server's response to `mntr`, by their keys."""
    lines = four_letter_word(server.zookeeper_address, "mntr").splitlines()
    assert all("\t" in line for line in lines), lines
    return dict(line.split("\t") for line in lines)


def assert_matches(text, *patterns):
    """Asserts that the text contains each pattern. `^` and `$` match at every line."""
    for pattern in patterns:
        assert re.search(pattern, text, re.MULTILINE), f"no match for {pattern!r} in:\n{text}"


def read_tree(address):
    """Returns the Stat, ACL and data of each znode outside /zookeeper, by its path."""
    session = wire.Session(address)
    session.call(wire.AUTH, 0, "digest", "u:p")
    tree = {}
    paths = ["/"]
    while paths:
        path = paths.pop()
        responses = session.exchange(
            (wire.GET_CHILDREN2, path, False), (wire.GET_ACL, path), (wire.GET_DATA, path, False)
        )
        assert not any(it.error for it in responses), f"{path}: {responses}"
        (children, stat), (acl, _), (data, _) = [it.body for it in responses]
        tree[path] = (stat, acl, data)
        paths += [f"{path.rstrip('/')}/{it.decode()}" for it in children if it != b"zookeeper"]
    session.disconnect()
    return tree


def import_files(cluster, ensemble, *flags):
    """Imports the files of a stopped ZooKeeper, and returns the report with its warnings."""
    data_dir = ensemble.members[0].data_dir
    report = zk(cluster.connect_string, "import", data_dir, *flags, stderr=subprocess.STDOUT)
    assert "imported;" in report, report
    return report


def save_and_restore(member):
    """Destroys a member's cluster, and returns a new one that runs from the member's snapshot."""
    sandbox = member.cluster.sandbox
    snapshot = sandbox.path / "snapshot.db"
    member.ctl("snapshot", "save", snapshot)
    member.cluster.wipe()
    restored = Cluster(sandbox, 1, zookeeper=True, prefix="restored")
    run(programs.tenure(), "snapshot", "restore", snapshot, *restored.members[0].identity())
    return restored.start()
