"""The files of a cluster of three, as `tests/upgrade/freeze.py` records them for a release.

An archive contains:

    n1/ n2/ n3/         the data directories of the killed members
    declaration.json    the cluster's declaration
    bucket/ key         the encrypted continuous backup, and its key
    snapshot.db         a saved snapshot
    clients.json        the passwords, sessions and exactly-once writes of the clients
    report.json         the content, as the recording release has reported it
"""

from tests.harness.processes import ROOT

ARCHIVES = ROOT / "tenure/tests/releases/clusters"
