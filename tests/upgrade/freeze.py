"""Records a data directory and a continuous backup of this version in an archive.

    tests/python tests/upgrade/freeze.py [DIRECTORY]

The tests of every later version open the archive (tenure/tests/end_to_end/upgrades.rs). Never
replace the archive of a released version. TENURE names an existing binary.
"""

import argparse
import signal
import sys
import time
import tomllib
from pathlib import Path

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import ROOT, run
from tests.harness.sandbox import Sandbox


def write_round(cluster, number, puts):
    """Writes one of each kind of state, and some keys."""
    lease = cluster.ctl("lease", "grant", 1_000_000_000).split()[1]
    cluster.ctl("put", f"leased{number}", "value", "--lease", lease)
    cluster.ctl("role", "add", f"role{number}")
    cluster.ctl("role", "grant-permission", f"role{number}", "read", "key", "--prefix")
    cluster.ctl("user", "add", f"user{number}:password")
    cluster.ctl("user", "grant-role", f"user{number}", f"role{number}")
    zk = [programs.tenure(), "zk", "--server", cluster.connect_string]
    run(*zk, "create", f"/node{number}", f"data{number}")
    for put in range(1, puts + 1):
        cluster.ctl("put", f"key{put % 10}", " ".join(map(str, range(1, put * 10 + 1))))
    cluster.ctl("del", f"key{number}")
    cluster.ctl("compaction", number * 10)


def record(sandbox):
    """Leaves a killed member's directory, its backup, and the expected keys in the sandbox."""
    key = sandbox.write("key", f"{1:064}\n")
    flags = [f"--backup-url=file://{sandbox.path}/bucket", f"--backup-key-file={key}"]
    flags += ["--backup-interval=100ms", "--snapshot-count=20", "--bcrypt-cost=4"]
    cluster = Cluster(sandbox, 1, *flags, zookeeper=True).start()
    # The first round's writes end up in checkpoints and value files. The last writes of the second
    # round stay only in the log.
    write_round(cluster, 1, puts=40)
    write_round(cluster, 2, puts=3)
    cluster.ctl("user", "add", "root:password")
    cluster.ctl("user", "grant-role", "root", "root")
    cluster.ctl("auth", "enable")
    get_all = ["get", "", "--prefix", "--user=root:password"]
    sandbox.write("keys", cluster.ctl(*get_all))
    sandbox.write("keys-at-25", cluster.ctl(*get_all, "--rev=25"))
    # Lets the backup upload the last writes.
    time.sleep(2)
    cluster.kill()


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("directory", nargs="?", type=Path, default=ROOT / "tenure/tests/releases")
    directory = parser.parse_args().directory.resolve()
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    archive = directory / f"{version}.tar.gz"
    if archive.exists():
        sys.exit(f"{archive} exists")
    directory.mkdir(parents=True, exist_ok=True)
    # A terminated run must also stop its member.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    with Sandbox() as sandbox:
        record(sandbox)
        options = ["--create", "--sparse", "--gzip", "--owner=0", "--group=0", f"--file={archive}"]
        run("tar", *options, "n1", "bucket", "key", "keys", "keys-at-25", cwd=sandbox.path)


if __name__ == "__main__":
    main()
