"""The chart under test, and Helm."""

import os
from pathlib import Path

from tests.harness import programs
from tests.harness.processes import ROOT

# The variable names a packaged chart, or a directory.
CHART = Path(os.environ.get("CHART") or ROOT / "packaging/helm/tenure").absolute()


def helm():
    """Installs Helm, and returns its path. Needs micromamba."""
    return programs.conda("kubernetes-helm=4.2.0") / "helm"
