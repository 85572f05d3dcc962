"""The page for application developers shows the code that the other cases run."""

import re
import textwrap

from tests.examples.builds import LANGUAGES, sources
from tests.harness.processes import ROOT

PAGE = ROOT / "docs/start/applications.md"


def is_excerpt(block, source):
    """Whether `block` is consecutive lines of `source`, without their common indentation."""
    lines = source.splitlines(keepends=True)
    size = block.count("\n")
    windows = ("".join(lines[start : start + size]) for start in range(len(lines)))
    return block in map(textwrap.dedent, windows)


def test_each_code_block_is_an_excerpt():
    blocks = re.findall(r"^```(\w*)\n(.*?)^```$", PAGE.read_text(), re.MULTILINE | re.DOTALL)
    assert {language for language, _ in blocks} == set(LANGUAGES)
    for language, block in blocks:
        assert any(is_excerpt(block, file.read_text()) for file in sources(language)), block
