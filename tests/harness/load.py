"""Load from `tenure bench`."""

import re


class Load:
    """A background load generator, against all members of a cluster without TLS."""

    def __init__(self, cluster, kind, *options, name="load"):
        command = cluster.ctl_command("bench", kind, f"--pids={cluster.pids}", *options)
        self.process = cluster.sandbox.start(name, *command)

    def report(self):
        """Waits for the end, and returns the report, even if some requests were rejected."""
        self.process.wait()
        return self.process.log()

    def figure(self, label):
        """Waits for the end, and returns the first number in the report's line for `label`."""
        found = re.search(rf"^\s*{re.escape(label)}\s+([\d.]+)", self.report(), re.MULTILINE)
        assert found, f"the report has no line for {label!r}:\n{self.report()}"
        return float(found[1])

    def served(self):
        """Waits for the end, and returns the number of successful requests."""
        return int(self.figure("done"))
