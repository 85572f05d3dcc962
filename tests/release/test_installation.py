"""Follows the documentation on a clean Debian, which has no Rust, compiler or internet access."""

import shutil
import time

import pytest

from tests.harness import programs
from tests.harness.processes import CommandFailed, run
from tests.harness.waiting import eventually
from tests.release.guides import scripts
from tests.release.machines import boot

pytestmark = [pytest.mark.root, pytest.mark.parametrize("form", ["archive", "package"])]

INSTALL = "docs/start/install.md"
DEPLOY = "docs/operate/deploy.md"
HEADINGS = {"archive": "The archive", "package": "The Debian package"}
SHARED_FILES = ["ca.pem", "client-ca.pem", "root.password", "root.pem", "root.key"]
# The time from the first command to a serving cluster.
MAX_SECONDS = 120


def test_cluster_on_one_machine(sandbox, dist, form):
    """The installation guide gives three serving members within two minutes."""
    [machine] = boot(sandbox, dist, 1)
    steps = [scripts(INSTALL, it)[0] for it in ("Downloads", HEADINGS[form], "Start a cluster")]
    printed = machine.shell("".join(steps) + "kill $!", timeout=MAX_SECONDS)
    assert printed.count(", started, ") == 3
    assert printed.endswith("greeting\nhello")


def test_cluster_on_three_machines(sandbox, dist, form):
    """The deployment guide gives a cluster with systemd, TLS and a login within two minutes."""
    programs.debian("openssl")
    machines = boot(sandbox, dist, 3)
    certify, configure, check = scripts(DEPLOY, "A cluster with systemd and TLS")
    started = time.monotonic()
    run("bash", "-ec", certify, cwd=sandbox.path)
    for number, machine in enumerate(machines, 1):
        for name in (*SHARED_FILES, f"n{number}.pem", f"n{number}.key"):
            shutil.copy(sandbox.path / name, machine.home)
        machine.shell("".join(scripts(INSTALL, HEADINGS[form])))
        machine.shell(configure.replace("n=1\n", f"n={number}\n"))
    eventually("all members are healthy", lambda: machines[0].shell(check), seconds=MAX_SECONDS)
    machines[0].shell(check + "tenure put key value")
    get = "tenure get key --endpoints https://10.0.0.3:2379 --cacert ca.pem"
    assert machines[1].shell(f"{get} --cert root.pem --key root.key") == "key\nvalue"
    assert time.monotonic() - started < MAX_SECONDS
    with pytest.raises(CommandFailed, match="CertificateRequired"):
        machines[1].shell(get)
    assert "Authentication Status: true" in machines[0].shell(check + "tenure auth status")
    assert machines[0].shell("find /etc/default/tenure /etc/tenure -perm /o=rwx") == ""
