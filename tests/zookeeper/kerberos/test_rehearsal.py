"""The rehearsal of `tenure zk migrate` tries each member's keytab with a ticket from the KDC."""

import shutil

import pytest

from tests.harness.processes import CommandFailed
from tests.zookeeper.kerberos.realm import SERVICE, Realm
from tests.zookeeper.test_migration import Site
from tests.zookeeper.tools import zk


def test_an_outdated_keytab_is_found_before_the_stop(sandbox, monkeypatch):
    realm = Realm(sandbox, monkeypatch)
    site = Site(sandbox, 1, flags=[f"--zookeeper-jaas-file={realm.jaas_file('Server', SERVICE)}"])
    zk(site.zookeeper.connect_string, "create", "/a")
    keytab = f"--keytab={realm.add('app')}"
    assert "logged in" in site.run("--dry-run", keytab)

    current = sandbox.path / "current.keytab"
    realm.kadmin("ktadd", "-k", current, SERVICE)
    with pytest.raises(CommandFailed, match=r"nothing has been changed.*cannot log in"):
        site.run("--cutover-command", f"kill -9 {site.zookeeper.pids}", keytab)
    shutil.copy(current, realm.keytab)
    monkeypatch.setenv("KRB5CCNAME", str(realm.ticket_cache("app")))
    assert "migrated" in site.run("--cutover-command", f"kill -9 {site.zookeeper.pids}")
