"""`tenure zk migrate` proves what it needs while ZooKeeper serves, and has one outcome."""

import contextlib
import socket
import struct
import threading

import pytest

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import CommandFailed, ProcessExited, output
from tests.harness.sandbox import repeating
from tests.harness.waiting import eventually
from tests.harness.zookeeper import four_letter_word
from tests.upgrade.recording.migration import password
from tests.zookeeper import wire
from tests.zookeeper.test_import import Writes, assert_tree, files
from tests.zookeeper.test_migration import Site, resume
from tests.zookeeper.tools import read_tree, zk

NO_DIGESTS = "-Dzookeeper.digest.enabled=false"
IMPORT_OPCODE = 0x7E01
HAND_OVER_TAG = 26


class Relay:
    """Passes connections on to an import port, and gives the request HandOver to `intercept`."""

    def __init__(self, sandbox, target, intercept):
        self.address, self.target, self.intercept = sandbox.address(), target, intercept
        self.listener = socket.create_server(endpoint(self.address))
        threading.Thread(target=self.accept, daemon=True).start()

    def close(self):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def accept(self):
        with contextlib.suppress(OSError):
            while client := self.listener.accept()[0]:
                member = socket.create_connection(endpoint(self.target))
                for ends in [(client, member, self.intercept), (member, client, None)]:
                    threading.Thread(target=self.copy, args=ends, daemon=True).start()

    @staticmethod
    def copy(source, destination, intercept):
        with contextlib.suppress(OSError):
            # The importer awaits each response, so a small request arrives by itself.
            while data := source.recv(1 << 16):
                is_last = len(data) > 16 and struct.unpack_from(">8xi4xB", data) == (
                    IMPORT_OPCODE,
                    HAND_OVER_TAG,
                )
                if intercept and is_last:
                    intercept(lambda request=data: destination.sendall(request), source)
                    return
                destination.sendall(data)
            destination.shutdown(socket.SHUT_WR)


def endpoint(address):
    host, port = address.split(":")
    return host, int(port)


@contextlib.contextmanager
def intercepted(site, intercept):
    """Stops ZooKeeper, and runs a migration through a `Relay`."""
    with contextlib.closing(Relay(site.sandbox, site.import_address, intercept)) as relay:
        direct, site.import_address = site.import_address, relay.address
        migration = site.import_ahead()
        site.import_address = direct
        site.zookeeper.kill()
        site.signal.touch()
        migration.wait_for_log("Do NOT start ZooKeeper yet")
        yield migration


def test_a_hand_over_that_arrives_after_the_abort_does_nothing(sandbox):
    site = Site(sandbox, 1)
    address = site.zookeeper.connect_string
    zk(address, "create", "/a")
    zk(address, "set-acl", "/", "digest:kafka:hash:cdrwa", "world:anyone:r")
    delayed = []

    def delay(send, client):
        delayed.append(send)
        client.shutdown(socket.SHUT_RDWR)

    with intercepted(site, delay) as migration:
        with pytest.raises(AssertionError, match="ZooKeeper can be started again"):
            migration.finish()
        with contextlib.suppress(OSError):
            delayed[0]()
        assert "can be started again" in zk(site.import_address, "abort")
    site.zookeeper.start()
    assert "tenure" not in four_letter_word(address, "srvr")
    # The aborted import has not left the root's ACL behind, which would lock the next one out.
    site.run("--cutover-command", f"kill -9 {site.zookeeper.pids}")
    assert "digest:kafka" in zk(address, "get-acl", "/")


def test_a_hand_over_without_a_quorum_is_awaited(sandbox):
    site = Site(sandbox)
    first, *others = site.cluster.members
    owner = wire.Session(first.zookeeper_address)
    owner.create("/owned", mode=wire.EPHEMERAL)

    def lose_the_quorum(send, _):
        for member in others:
            member.kill()
        send()

    with intercepted(site, lose_the_quorum) as migration:
        assert migration.is_running()
        assert "can be started" not in migration.log()
        site.cluster.start()
        eventually("the outcome is settled", lambda: not migration.is_running(), seconds=60)
    # The request may be committed or discarded. The advice must fit either way.
    if "can be started again" in migration.log():
        site.zookeeper.start()
        assert "tenure" not in four_letter_word(first.zookeeper_address, "srvr")
    else:
        assert "migrated" in migration.log()
        assert "tenure" in four_letter_word(first.zookeeper_address, "srvr")
    assert resume(first.zookeeper_address, owner).id == owner.id


def test_a_hand_over_whose_response_is_lost_succeeds(sandbox):
    site = Site(sandbox, 1)
    zk(site.zookeeper.connect_string, "create", "/a")

    def drop_the_response(send, client):
        client.shutdown(socket.SHUT_RDWR)
        send()

    with intercepted(site, drop_the_response) as migration:
        assert "migrated 5 znodes" in migration.finish()


def test_a_member_that_could_never_bind_its_port_does_not_start(sandbox):
    """192.0.2.1 is reserved for documentation, so no host has it."""
    cluster = Cluster(sandbox, 1, f"--listen-zookeeper-import-url={sandbox.address()}")
    cluster.members[0].flags.append("--listen-zookeeper-urls=tcp://192.0.2.1:2181")
    with pytest.raises(ProcessExited, match=r"192\.0\.2\.1:2181"):
        cluster.start()


def test_a_port_that_stays_taken_prevents_the_hand_over(sandbox):
    site = Site(sandbox)
    address = site.servers[0].zookeeper_address
    zk(address, "create", "/a")
    migration = site.import_ahead()
    site.zookeeper.kill()
    with (
        socket.create_server(endpoint(address)),
        pytest.raises(AssertionError, match=r"can be started again.*could not serve"),
    ):
        site.cut_over(migration)
    site.zookeeper.start()


def test_success_means_that_every_address_serves(sandbox):
    site = Site(sandbox)
    zk(site.zookeeper.connect_string, "create", "/a")
    migration = site.import_ahead()
    absent = site.cluster.members[2]
    absent.kill()
    site.zookeeper.kill()
    with pytest.raises(AssertionError, match=f"do NOT start.*{absent.zookeeper_address}"):
        site.cut_over(migration)


def test_without_digests_a_changing_tree_is_compared_with_zookeeper(sandbox):
    site = Site(sandbox, 1, NO_DIGESTS)
    address = site.zookeeper.connect_string
    writes, writer = Writes(1), wire.Session(address)
    writer.call(wire.AUTH, 0, "digest", "u:p")
    writer.create("/i")
    writer.create("/secret", b"data", wire.CREATOR_ONLY)
    writer.exchange(*writes.batch(3000))
    with pytest.raises(CommandFailed, match=r"cannot be read either.*--digest"):
        site.run("--dry-run")
    with repeating(lambda: writer.exchange(*writes.batch(20)), interval=0.01):
        migration = site.import_ahead("--digest=u:p")
    expected = read_tree(address)
    site.zookeeper.kill()
    assert "each znode equals" in site.cut_over(migration)
    assert_tree(site.servers[0], expected)


def test_without_digests_missing_files_are_noticed(sandbox):
    """ZooKeeper still has the znodes in its memory, while the files of their epoch are gone."""
    site = Site(sandbox, 3, NO_DIGESTS)
    address = site.servers[0].zookeeper_address
    zk(address, "create", "/early")
    site.zookeeper.kill()
    site.zookeeper.start()
    zk(address, "create", "/late")
    for server in site.servers:
        directory = server.data_dir / "version-2"
        newest = max(directory.glob("log.*"), key=lambda it: int(it.suffix[1:], 16))
        for path in {*directory.glob("log.*"), *directory.glob("snapshot.*")} - {newest}:
            path.unlink()
    assert len(files(site.zookeeper, "log")) == 1
    with pytest.raises(CommandFailed, match="differ from those that ZooKeeper serves"):
        site.run("--dry-run", "--skip-verification")
    with pytest.raises(CommandFailed, match="nothing proves the tree complete"):
        data_dir = site.servers[0].data_dir
        output(programs.tenure(), "zk", "import", "--dry-run", "--skip-verification", data_dir)


def test_the_files_of_another_ensemble_are_refused(sandbox):
    site = Site(sandbox, 1)
    other = type(site.zookeeper)(sandbox, 1, prefix="other").start()
    writer = wire.Session(other.connect_string)
    with (
        repeating(lambda: writer.create("/n", mode=wire.SEQUENTIAL), interval=0.01),
        pytest.raises(CommandFailed, match="nothing has been changed"),
    ):
        site.run("--dry-run", directories=[other.members[0].data_dir])


def test_new_sessions_get_zookeepers_passwords_until_the_move_is_finished(sandbox):
    site = Site(sandbox, 1)
    address = site.zookeeper.connect_string
    control = wire.Session(address)
    control.create("/a")
    assert control.password == password(control.id)
    site.run("--cutover-command", f"kill -9 {site.zookeeper.pids}")
    before = wire.Session(address)
    assert before.password == password(before.id)
    zk(address, "finish")
    site.cluster.kill()
    site.cluster.start()
    assert resume(address, before).id == before.id
    after = wire.Session(address)
    assert after.password != password(after.id)


def test_a_member_starts_although_the_admin_servers_port_is_taken(sandbox):
    address = sandbox.address()
    with socket.create_server(endpoint(address)):
        flag = f"--listen-zookeeper-admin-urls=http://{address}"
        cluster = Cluster(sandbox, 1, flag, zookeeper=True).start()
        assert zk(cluster.connect_string, "ls", "/").split() == ["zookeeper"]
