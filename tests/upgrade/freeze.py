"""Records the files of a cluster of this version in an archive.

    tests/python tests/upgrade/freeze.py [DIRECTORY]

The tests of every later version open the archive (test_recordings.py). Never replace the archive of
a released version. TENURE names an existing binary.

Two rounds each write every kind of state. `n1` has both in its checkpoint, and `n2` has both only
in its log. `n3` has the first in its checkpoint, and the continuous backup has it in its base.
"""

import argparse
import json
import signal
import sys
from pathlib import Path

from tests.harness import programs
from tests.harness.processes import output, run
from tests.harness.sandbox import Sandbox
from tests.harness.waiting import eventually
from tests.upgrade.recording import ARCHIVES, migration
from tests.upgrade.recording.members import HOSTS, DeclaredCluster, Json, Member, socket_url
from tests.upgrade.recording.report import content, open_and_report
from tests.upgrade.recording.writes import enable_authentication, write_round

FILES = [*HOSTS, "declaration.json", "bucket", "key", "snapshot.db", "clients.json"]
OFTEN = "--snapshot-count=16"


def freeze(archive: Path) -> None:
    with Sandbox() as sandbox, Sandbox() as copy:
        live = record(sandbox)
        # The report is taken from a copy, because parts of it change the state.
        run("cp", "--archive", *FILES, copy.path, cwd=sandbox.path)
        _, reports = open_and_report(copy)
        for name, report in reports.items():
            changed = [key for key in live if report[key] != live[key]]
            assert not changed, f"a restart has changed {changed} of {name}"
        sandbox.write("report.json", json.dumps(reports, indent=1))
        options = ["--create", "--sparse", "--gzip", "--owner=0", "--group=0", f"--file={archive}"]
        run("tar", *options, *FILES, "report.json", cwd=sandbox.path)


def record(sandbox: Sandbox) -> Json:
    """Leaves `FILES` in the sandbox, and returns the content that the running cluster had."""
    cluster = DeclaredCluster(sandbox, is_new=True)
    n1, n2, n3 = cluster.members
    import_address = sandbox.address()
    cluster.start_member(n1, OFTEN, f"--listen-zookeeper-import-url=tcp://{import_address}")
    cluster.start_member(n2)
    cluster.start_member(n3, OFTEN)
    cluster.wait_ready()
    clients = enable_authentication(n1)
    add_sockets(cluster)
    before_first_round = applied_index(n1)
    migration.migrate(sandbox, import_address, n1.zookeeper_address)
    write_round(n1, clients, 1)
    take_checkpoint(n1)
    take_checkpoint(n3)
    cluster.kill()

    sandbox.write("key", f"{1:064}\n")
    backup = [f"--backup-url=file://{sandbox.path}/bucket", f"--backup-key-file={sandbox.path}/key"]
    # Only a leader with these flags takes a checkpoint for the backup. `n1` has the priority.
    cluster.start_member(n1, OFTEN, *backup, "--backup-interval=500ms")
    cluster.start_member(n2)
    cluster.start_member(n3)
    cluster.wait_ready()
    wait_for_backup(n1, backup)
    before_second_round = applied_index(n1)
    write_round(n1, clients, 2)
    sandbox.write("clients.json", json.dumps(clients, indent=1))
    live = content(n1, clients)
    n1.ctl("snapshot", "save", "snapshot.db")
    take_checkpoint(n1)
    wait_for_backup(n1, backup)
    cluster.kill()
    assert checkpoint_index(n2) <= before_first_round, "n2 has both rounds only in its log"
    assert checkpoint_index(n3) <= before_second_round, "n3 has the second round only in its log"
    return live


def add_sockets(cluster: DeclaredCluster) -> None:
    """Adds each member's Unix socket to its peer URLs, once all members vote."""
    n1 = cluster.members[0]

    def add() -> bool:
        members = n1.call("cluster/member/list")["members"]
        for member in members:
            assert not member.get("isLearner")
            urls = [cluster.peer_urls[member["name"]], socket_url(member["name"])]
            n1.call("cluster/member/update", ID=member["ID"], peerURLs=urls)
        return True

    eventually("the members have their sockets", add)

    def has_stored_sockets(member: Member) -> bool:
        urls = cluster.supervisor_state(member)["data"]["state"]["member_urls"]
        return all(socket_url(name) in urls for name in HOSTS)

    eventually("the supervisors know them", lambda: all(map(has_stored_sockets, cluster.members)))


def applied_index(member: Member) -> int:
    member.call("kv/range", key="AA==")
    return int(member.call("maintenance/status")["raftAppliedIndex"])


def checkpoint_index(member: Member) -> int:
    manifests = (member.sandbox.path / member.name / "member/snap").glob("*.manifest")
    return max((int(path.name.partition("-")[0], 16) for path in manifests), default=0)


def take_checkpoint(member: Member) -> None:
    """Writes entries without an effect until a member has a checkpoint of all earlier ones."""
    index = applied_index(member)

    def has_checkpoint() -> bool:
        member.call("kv/deleterange", key="AA==")
        return checkpoint_index(member) >= index

    eventually(f"{member.name} has a checkpoint", has_checkpoint, interval=0.01)


def wait_for_backup(member: Member, flags: list[str]) -> None:
    """Waits until the continuous backup restores all entries that a member has applied."""
    index = applied_index(member)

    def restored_index() -> int:
        with Sandbox() as scratch:
            command = ["backup", "restore", "--to=latest", f"--data-dir={scratch.path}/restored"]
            # The output ends with the restored point, as TIMELINE@INDEX-HASH.
            point = output(programs.tenure(), *command, *flags).rpartition("@")[2]
            return int(point.partition("-")[0])

    eventually("the backup is complete", lambda: restored_index() >= index)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("directory", nargs="?", type=Path, default=ARCHIVES)
    directory = parser.parse_args().directory.resolve()
    version = output(programs.tenure(), "--version").rpartition("Tenure Version: ")[2]
    archive = directory / f"{version}.tar.gz"
    if archive.exists():
        sys.exit(f"{archive} exists")
    directory.mkdir(parents=True, exist_ok=True)
    # A terminated run must also stop its members.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    freeze(archive)


if __name__ == "__main__":
    main()
