"""Follows docs/start/write-raft.md in a directory with the Python starter.

The `python` blocks together become raft.py, and a `diff` block replaces one line of it. The command
of a `console` block must print the rest of the block, in which … stands for any text.
"""

import re
import shlex

from tests.harness import programs
from tests.harness.processes import ROOT, output, run


def check_console(block, directory):
    command, expected = block.split("\n", 1)
    arguments = shlex.split(command.removeprefix("$ tenure "))
    printed = output(programs.tenure(), *arguments, cwd=directory, check=False)
    pattern = ".*".join(map(re.escape, expected.strip().split("…")))
    difference = f"The tutorial shows:\n{block}\nThe command prints:\n{printed}"
    assert re.fullmatch(pattern, printed.strip(), re.DOTALL), difference


def test_the_tutorial_shows_the_real_output(sandbox):
    """With the tutorial's code, its commands print what it shows."""
    run(programs.tenure(), "lab", "starter", "python", sandbox.path)
    page = (ROOT / "docs/start/write-raft.md").read_text()
    blocks = re.findall(r"^```(\w+)\n(.*?)^```$", page, re.DOTALL | re.MULTILINE)
    assert {"python", "diff", "console"} <= {language for language, _ in blocks}
    code = ""
    for language, block in blocks:
        if language == "python":
            code += block + "\n"
        elif language == "diff":
            old, new = (line[1:] for line in block.splitlines())
            assert code.count(old) == 1, old
            code = code.replace(old, new)
        elif language == "console":
            if code:
                sandbox.write("raft.py", code)
            check_console(block, sandbox.path)
