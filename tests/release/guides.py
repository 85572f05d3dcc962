"""The commands that the documentation shows."""

import re

from tests.harness.processes import ROOT


def scripts(page, heading):
    """Returns the shell blocks of a section."""
    section = (ROOT / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    blocks = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
    assert blocks, f"{page} has no commands under {heading!r}"
    return blocks
