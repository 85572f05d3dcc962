"""Records what a command-line client prints, so that servers and clients can be compared."""

import contextlib
import re
import shlex
import subprocess
import time

from tests.harness import programs
from tests.harness.cluster import Cluster, server_command
from tests.harness.processes import run
from tests.harness.waiting import eventually

# Output that differs between runs, or that depends on the servers' internals, and its replacement.
MASKS = {
    r'("(raft_term|raftTerm|raftIndex|raftAppliedIndex|dbSize|dbSizeInUse|leader)":)\d+': r"\1N",
    r'("(RaftTerm|RaftIndex|RaftAppliedIndex|DBSize|DBSizeInUse|Leader)" : )\d+': r"\1N",
    r"took = [^\s,]+": "took = TIME",
    r'"took":"[^"]+"': '"took":"TIME"',
    r'"Took" : .+': '"Took" : TIME',
    rf"^(127\.0\.0\.1:\d+, [0-9a-f]+, {programs.REFERENCE_ETCD}),.*": r"\1, ...",
    r'^\{"level":"warn".*\n': "",
}
# The value of the last event of a watch, in plain text and in base64.
LAST_EVENT = "the-end|dGhlLWVuZA"


class Recorder:
    """Starts clusters that all have the same names and ports, and therefore the same ids."""

    def __init__(self, sandbox):
        self.cluster = Cluster(sandbox)
        self.unused_urls = [f"http://{sandbox.address()}" for _ in range(2)]

    @contextlib.contextmanager
    def transcript(self, system, client):
        """Runs an empty cluster of `system`, and yields a `Transcript` of the program `client`."""
        for member in self.cluster.members:
            member.command = server_command(system)
        try:
            self.cluster.start()
            # etcd raises its storage version some seconds after it has begun to serve.
            eventually("the storage version is 3.7", self._has_storage_version, seconds=30)
            yield Transcript(self.cluster, system, client, self.unused_urls)
            for member in self.cluster.members:
                member.process.check_running()
        finally:
            self.cluster.wipe()

    def _has_storage_version(self):
        status = self.cluster.ctl("endpoint", "status", "-w=json", program=programs.etcdctl())
        return status.count('"storageVersion":"3.7.0"') == 3


class Transcript:
    """Commands with their output and exit status. Commands are quoted as for a shell."""

    def __init__(self, cluster, system, client, unused_urls):
        self.cluster = cluster
        self.system = system
        self.client = client
        self.unused_urls = unused_urls
        self.first = cluster.members[0].address
        self.all = cluster.addresses
        self.masks = dict(MASKS)
        self._text = ""

    def __call__(self, command, view=str, **options):
        """Runs a command, records `view(output)`, and returns the output."""
        result = self.unrecorded(command, check=False, **options)
        self.record(command, view(result.stdout), result.returncode)
        return result.stdout

    def each(self, commands, user=None):
        """Runs and records the command on each line."""
        for command in map(str.strip, commands.strip().splitlines()):
            self(f"--user {user} {command}" if user else command)

    def each_format(self, command):
        for name in ("simple", "json", "fields"):
            self(f"-w {name} {command}")

    def watch(self, arguments, until=LAST_EVENT):
        """Records a watch until it ends, or until its output matches the pattern `until`."""
        command = f"watch {arguments}"
        # On a busy machine, etcd sometimes never responds to a watch from a past revision. Tenure
        # gets only one attempt.
        seconds = 70 if self.system == "etcd" else 0
        process = eventually(
            "the watch responds", lambda: self._watch(command, until), seconds=seconds
        )
        self.record(command, process.log(), process.wait())

    def unrecorded(self, command, at=None, **options):
        """Runs a command against the endpoints `at`, by default the first member."""
        options |= {"stderr": subprocess.STDOUT, "text": False, "timeout": 120}
        result = run(*self._command_line(command, at), **options)
        # Latin-1 maps each byte to one character, so binary output keeps its length.
        result.stdout = result.stdout.decode("latin-1")
        return result

    def record(self, command, output, status):
        self._text += f"$ etcdctl {command}\n{output}\nexit {status}\n"

    def masked(self, text):
        for pattern, replacement in self.masks.items():
            text = re.sub(pattern, replacement, text, flags=re.MULTILINE)
        return text

    def lines(self):
        return self.masked(self._text).split("\n")

    def _command_line(self, command, at=None):
        return [self.client, "--endpoints", at or self.first, *shlex.split(command)]

    def _watch(self, command, until):
        process = self.cluster.sandbox.start("watch", *self._command_line(command))
        try:
            eventually(
                "the watch ends or prints its last event",
                lambda: not process.is_running() or re.search(until, process.log()),
                seconds=30,
            )
            # Lets the client print the rest of the last event.
            time.sleep(0.1)
        finally:
            if process.is_running():
                process.stop()
        return process
