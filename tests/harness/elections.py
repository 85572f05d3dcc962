"""A check that the leader of a cluster of Tenure is not deposed."""

import contextlib
import re
import sys

SLOW_DISK_TRANSFERS = 'tenure_automatic_transfers_total{cause="slow_disk"}'
CAUSES = re.compile("term|silent|slow fdatasync|better placed")


@contextlib.contextmanager
def no_election(cluster):
    """Fails if the term changes during the block. Prints how close the followers came to that.

    The exception is one automatic transfer from each member for a slow disk. If the disks are
    saturated, the leader's larger batches make its syncs the slowest.
    """

    def term():
        return max(member.metrics()["tenure_term"] for member in cluster.members)

    def transfers():
        return {member: member.metrics()[SLOW_DISK_TRANSFERS] for member in cluster.members}

    term_before = term()
    transfers_before = transfers()
    yield
    logs = cluster.logs()
    for message in ("missed its heartbeats", "installed snapshot"):
        print(f"the members logged {message!r} {logs.count(message)} times", file=sys.stderr)
    allowed = sum(count > transfers_before.get(member, 0) for member, count in transfers().items())
    causes = sorted(filter(CAUSES.search, logs.splitlines()))
    assert term() <= term_before + allowed, "\n".join(["there was an election:", *causes])
