"""Programs that embed a Raft library, and answer each line of input with a line of numbers."""

import select
import subprocess

TIMEOUT_SECONDS = 300


class EmbeddedMember:
    """A process that works in the directory `name` of a sandbox. It does not run until `start`."""

    def __init__(self, sandbox, name, *command, timeout_seconds=TIMEOUT_SECONDS):
        self.sandbox = sandbox
        self.name = name
        self.command = command
        self.timeout_seconds = timeout_seconds
        self.directory = sandbox.path / name
        self.directory.mkdir()
        self.process = None

    def start(self):
        # A buffer would hide a response from `select`.
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        self.process = self.sandbox.start(self.name, *self.command, cwd=self.directory, **pipes)
        return self

    def send(self, request):
        self.process.popen.stdin.write(f"{request}\n".encode())

    def has_response(self, within_seconds):
        return bool(select.select([self.process.popen.stdout], [], [], within_seconds)[0])

    def receive(self):
        response = self.has_response(self.timeout_seconds) and self.process.popen.stdout.readline()
        assert response, f"{self.name} has not answered"
        return [float(word) for word in response.split()]

    def ask(self, request):
        self.send(request)
        return self.receive()
