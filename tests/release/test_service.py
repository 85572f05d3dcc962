"""The systemd units of the Debian package."""

import re

import pytest

from tests.harness.processes import CommandFailed
from tests.harness.waiting import eventually
from tests.release.guides import scripts
from tests.release.machines import boot

pytestmark = pytest.mark.root


@pytest.fixture
def machine(sandbox, dist):
    """A machine on which the package's service runs, and has stored a key."""
    [machine] = boot(sandbox, dist, 1)
    machine.shell("dpkg --install tenure_*.deb")
    machine.shell("systemctl start tenure", timeout=60)
    machine.shell("tenure put key value")
    return machine


def journal(machine):
    return machine.shell("journalctl --sync; journalctl --unit tenure")


def test_units_are_valid(machine):
    """systemd finds no error in the three units."""
    units = "tenure.service tenure-backup-verify.service tenure-backup-verify.timer"
    machine.shell(f"systemd-analyze verify --man=no {units}")


def test_settings_are_not_world_readable(machine):
    """That holds after an installation, and after an upgrade that finds the former mode."""
    show = "stat --format '%a %U:%G' /etc/default/tenure"
    assert machine.shell(show) == "640 root:tenure"
    machine.shell("chmod 644 /etc/default/tenure; chgrp root /etc/default/tenure")
    machine.shell("dpkg --install tenure_*.deb")
    assert machine.shell(show) == "640 root:tenure"


def test_data_survives_a_restart(machine):
    """The service is ready, with its data, when `systemctl restart` returns."""
    machine.shell("systemctl restart tenure")
    assert machine.shell("tenure get key --print-value-only") == "value"


def test_memory_budget_fits_the_machine(machine):
    """The sandbox does not hide the machine's memory, from which the default budget is derived."""
    budget = re.findall(r"memory_budget_bytes=(\d+)", journal(machine))[-1]
    total_kib = machine.shell("grep MemTotal: /proc/meminfo").split()[1]
    assert int(budget) <= int(total_kib) * 1024


def test_timer_replays_the_backup(machine):
    """The timer's service verifies the backup, with the member's settings."""
    for unit in ("tenure", "tenure-backup-verify"):
        directory = machine.root / f"etc/systemd/system/{unit}.service.d"
        directory.mkdir()
        (directory / "backup.conf").write_text("[Service]\nReadWritePaths=/srv/backup\n")
    machine.shell("""
        install -d -o tenure -g tenure /srv/backup
        echo TENURE_BACKUP_URL=file:///srv/backup >>/etc/default/tenure
        echo TENURE_BACKUP_UNENCRYPTED=true >>/etc/default/tenure
        systemctl daemon-reload
        systemctl restart tenure
    """)
    command = "tenure backup list --backup-url file:///srv/backup"
    eventually("there is a backup", lambda: machine.shell(command), seconds=60)
    machine.shell("systemctl enable --now tenure-backup-verify.timer")
    machine.shell("systemctl start tenure-backup-verify")
    assert list(machine.root.glob("srv/backup/*/replay-*-1"))


def test_restore_script_stops_a_running_member(machine):
    """If the operator has not stopped the member, it does not go on serving the moved directory."""
    blocks = scripts("docs/operate/backup.md", "Continuous backup")
    [script] = [block for block in blocks if "/var/lib/tenure.new" in block]
    script = re.sub("(?m)^CLUSTER=.*", "CLUSTER=default=http://localhost:2380", script)
    script = script.replace('backup restore --to "$TARGET"', "snapshot restore backup.db")
    machine.shell("tenure snapshot save backup.db; tenure put key later")
    machine.shell(script)
    get = "tenure get key --print-value-only"
    assert eventually("the member serves", lambda: machine.shell(get)) == "value"


def test_data_directory_outside_the_sandbox_is_refused(machine):
    """The start fails, instead of using a private directory that the next stop would delete."""
    machine.shell("echo TENURE_DATA_DIR=/tmp/data >>/etc/default/tenure")
    with pytest.raises(CommandFailed):
        machine.shell("timeout 60 systemctl restart tenure")
    assert "Read-only file system" in journal(machine)


def test_purge_stops_the_service_and_keeps_the_data(machine):
    """Removing the package does not delete the data directory."""
    machine.shell("systemctl enable --now tenure-backup-verify.timer")
    machine.shell("dpkg --purge tenure")
    assert machine.shell("systemctl show --value --property ActiveState tenure") == "inactive"
    assert (machine.root / "var/lib/tenure/member").is_dir()


def test_installation_after_a_purge_warns_of_the_lost_settings(machine):
    """The new installation warns, and an upgrade does not."""
    warning = "has the data of an earlier installation"
    assert warning not in machine.shell("dpkg --install tenure_*.deb 2>&1")
    machine.shell("dpkg --purge tenure")
    assert warning in machine.shell("dpkg --install tenure_*.deb 2>&1")
