"""A check that a cluster of Tenure keeps its leader."""

import contextlib
import re
import sys


@contextlib.contextmanager
def no_election(cluster):
    """Fails if the term changes during the block. Prints how close the followers came to that."""

    def terms():
        return {member.metrics()["tenure_term"] for member in cluster.members}

    before = terms()
    yield
    logs = cluster.logs()
    for message in ("missed its heartbeats", "installed snapshot"):
        print(f"the members logged {message!r} {logs.count(message)} times", file=sys.stderr)
    causes = [line for line in logs.splitlines() if re.search("term|silent|slow fdatasync", line)]
    assert terms() == before, "\n".join(["there was an election:", *sorted(causes)])
