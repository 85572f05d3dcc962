"""Commands in the foreground, and processes in the background."""

import contextlib
import os
import shlex
import signal
import subprocess
from pathlib import Path

from tests.harness.waiting import eventually

ROOT = Path(__file__).resolve().parents[2]


class CommandFailed(AssertionError):
    """A command exited with an unexpected status."""


class ProcessExited(Exception):
    """A process that should be running has exited. `eventually` does not retry this error."""


def _popen(command, env, **options):
    # Each command gets a process group, so that its children can be killed with it.
    return subprocess.Popen(
        [word if isinstance(word, bytes) else str(word) for word in command],
        env=os.environ | {name: str(value) for name, value in (env or {}).items()},
        process_group=0,
        **{"cwd": ROOT, "stdin": subprocess.DEVNULL} | options,
    )


def _kill_group(popen):
    with contextlib.suppress(ProcessLookupError):
        os.killpg(popen.pid, signal.SIGKILL)
    popen.wait()


def run(*command, check=True, input=None, env=None, timeout=None, text=True, **options):
    """Runs a command in the repository's root, and returns its `CompletedProcess`.

    `env` is added to the environment, and `options` are those of `subprocess.Popen`. The output is
    captured, unless `stdout` or `stderr` is given. With `check`, raises `CommandFailed` unless the
    exit status is 0.
    """
    defaults = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    if input is not None:
        defaults["stdin"] = subprocess.PIPE
    if text:
        defaults["errors"] = "backslashreplace"
    with _popen(command, env, **defaults | options) as popen:
        try:
            stdout, stderr = popen.communicate(input, timeout)
        except BaseException:
            _kill_group(popen)
            raise
    if check and popen.returncode != 0:
        line = shlex.join(map(str, command))
        raise CommandFailed(f"exit status {popen.returncode}: {line}\n{stdout or ''}{stderr or ''}")
    return subprocess.CompletedProcess(command, popen.returncode, stdout, stderr)


def output(*command, **options):
    """Runs a command as `run` does, and returns its standard output without the last newlines."""
    return run(*command, **options).stdout.rstrip("\n")


def stream(*command, **options):
    """Runs a command as `run` does, but lets it write to our own output."""
    return run(*command, stdout=None, stderr=None, **options)


class Process:
    """A background process, whose output is appended to a log file. See `Sandbox.start`."""

    def __init__(self, command, log_path, env=None, **options):
        self.log_path = log_path
        with open(log_path, "ab") as log:
            self._log_offset = log.tell()
            self.popen = _popen(command, env, **{"stdout": log, "stderr": log} | options)
        self.pid = self.popen.pid
        self._is_group_killed = False

    def log(self):
        """Returns the output of this process, without that of earlier processes of its name."""
        with open(self.log_path, "rb") as log:
            log.seek(self._log_offset)
            return log.read().decode(errors="backslashreplace")

    def wait_for_log(self, text, seconds=180):
        """Waits until the output contains `text`. Raises `ProcessExited` if it never will."""

        def has_text():
            has_exited = not self.is_running()
            found = text in self.log()
            if has_exited and not found:
                raise ProcessExited(self._describe_exit())
            return found

        eventually(f"{self.log_path.stem} logs {text!r}", has_text, seconds=seconds)

    def is_running(self):
        if self.popen.poll() is None:
            return True
        self.kill()
        return False

    def check_running(self):
        """Raises `ProcessExited` if the process has exited."""
        if not self.is_running():
            raise ProcessExited(self._describe_exit())

    def send_signal(self, number):
        """Sends a signal to the process alone, which must still be running."""
        self.check_running()
        self.popen.send_signal(number)

    def wait(self, seconds=None):
        """Waits for the exit, and returns the status, which is negative after a fatal signal."""
        status = self.popen.wait(seconds)
        self.kill()
        return status

    def finish(self, seconds=None):
        """Waits for the exit, and returns the output. Raises `CommandFailed` on a failure."""
        if self.wait(seconds) != 0:
            raise CommandFailed(self._describe_exit())
        return self.log()

    def stop(self, number=signal.SIGTERM, seconds=120):
        """Sends a signal, waits for the exit, and returns the status."""
        self.send_signal(number)
        return self.wait(seconds)

    def kill(self):
        """Kills the process and its children."""
        # This is done once, at the latest when the exit is observed: later, the id may be reused.
        if not self._is_group_killed:
            self._is_group_killed = True
            _kill_group(self.popen)

    def cpu_seconds(self):
        """Returns the user and system CPU time of the process so far."""
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def memory_bytes(self, field="VmRSS"):
        """Returns a field of /proc/PID/status, such as `VmHWM` or `RssAnon`."""
        status = Path(f"/proc/{self.pid}/status").read_text()
        return int(status.split(f"{field}:")[1].split()[0]) * 1024

    def _describe_exit(self):
        status = self.popen.returncode
        return f"{self.log_path.stem} exited with status {status}:\n{self.log()[-4000:]}"
