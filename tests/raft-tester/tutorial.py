"""Follows the tutorial given as the argument, in a directory with the Python starter.

The `python` blocks together become raft.py, and a `diff` block replaces one line of it. The command
of a `console` block must print the rest of the block, in which … stands for any text.
"""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path


def check_console(block):
    command, expected = block.split("\n", 1)
    print(command, flush=True)
    arguments = [os.environ["TENURE"], *shlex.split(command.removeprefix("$ tenure "))]
    output = subprocess.run(arguments, stdout=subprocess.PIPE, encoding="utf-8").stdout
    pattern = ".*".join(map(re.escape, expected.strip().split("…")))
    if not re.fullmatch(pattern, output.strip(), re.DOTALL):
        sys.exit(f"The tutorial shows:\n{expected}\nThe command prints:\n{output}")


def main():
    page = Path(sys.argv[1]).read_text(encoding="utf-8")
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
                Path("raft.py").write_text(code, encoding="utf-8")
            check_console(block)


main()
