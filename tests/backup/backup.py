"""An encrypted continuous backup, and the commands that read it."""

import json
import re
import secrets
import time
from datetime import UTC, datetime

from tests.harness import programs
from tests.harness.cluster import Cluster, server_command
from tests.harness.processes import output
from tests.harness.waiting import eventually

# A position in a backup, as `tenure backup` prints it.
POINT = re.compile(r"[0-9a-f]+@[-0-9a-f]+")


def new_key():
    """Returns a line for a key file."""
    return secrets.token_hex(32) + "\n"


def now(pause=0.2):
    """Returns the time as a target for a restore. Sleeps for `pause` seconds before and after."""
    time.sleep(pause)
    moment = datetime.now(UTC).isoformat()
    time.sleep(pause)
    return moment


class Backup:
    """A backup in one of the places of the module `stores`."""

    def __init__(self, sandbox, store):
        self.sandbox = sandbox
        self.key_file = sandbox.write("backup.key", new_key())
        self.env = store.env | {
            "TENURE_BACKUP_URL": store.url,
            "TENURE_BACKUP_KEY_FILE": self.key_file,
        }

    def server_command(self, **variables):
        """Returns the command of a member that writes to this backup."""
        assignments = [f"{name}={value}" for name, value in (self.env | variables).items()]
        return ["env", *assignments, *server_command("tenure")]

    def cluster(self, size, *flags, interval="200ms"):
        """Returns a cluster that will write to this backup."""
        flags = [f"--backup-interval={interval}", *flags]
        return Cluster(self.sandbox, size, *flags, command=self.server_command(), zookeeper=True)

    def ctl(self, *arguments):
        """Runs a subcommand of `tenure backup`, and returns its output."""
        return output(programs.tenure(), "backup", *arguments, env=self.env)

    def wait_for_snapshot(self):
        eventually("the backup has a snapshot", lambda: self.ctl("list"))

    def put(self, cluster, key, value):
        """Writes a key, and waits until the backup has the write."""
        revision = json.loads(cluster.ctl("put", key, value, "-w", "json"))["header"]["revision"]
        eventually(
            f"the backup reaches revision {revision}",
            lambda: re.search(f" to {revision}$", self.ctl("list"), re.MULTILINE),
        )

    def replay(self, target, *flags):
        """Restores a target to a file. Returns the output, with the point and the revision."""
        path = self.sandbox.path / "replayed.db"
        path.unlink(missing_ok=True)
        return self.ctl("restore", "--output", path, "--to", target, *flags)

    def revision_at(self, target, *flags):
        return int(re.search(r": revision (\d+),", self.replay(target, *flags))[1])

    def latest_point(self):
        return POINT.search(self.replay("latest"))[0]

    def restore(self, cluster, target):
        """Destroys the members, and restores their data directories. Does not start them."""
        cluster.wipe()
        for member in cluster.members:
            self.ctl("restore", "--to", target, *member.identity())
