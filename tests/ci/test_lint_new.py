"""`.ci/lint_new.py` finds a mistake in a new file of each language, and none in an exempt file."""

import re
import sys
from pathlib import Path

from tests.harness.processes import ROOT, run

SETTINGS = [".gitignore", "pyproject.toml", ".ci/lint_new.py"]
SETTINGS += [f"tests/lab/{name}" for name in ["package.json", "tsconfig.json", "eslint.config.js"]]
PRINT = 'package main\n\nimport "fmt"\n\nfunc {}() {{ fmt.Printf("%d", {}) }}\n'
UNTYPED_PYTHON = "def double(number):\n    return 2 * number\n"
UNTYPED_JAVASCRIPT = "export const double = (number) => 2 * number;\n"
EXEMPT = {
    "go/old.go": PRINT.format("main", '"text"') + "\n\n",
    "old.py": UNTYPED_PYTHON,
    "web/old.js": UNTYPED_JAVASCRIPT + "const unused = 1;\n",
}
# Each of these uses an exempt file, or is a test without types.
CORRECT = {
    "go/go.mod": "module example\n\ngo 1.22\n",
    "go/good.go": PRINT.format("good", 1),
    "good.py": "from old import double\n\nFOUR: int = double(2)\n",
    "go/good_tool.go": "//go:build ignore\n\n" + PRINT.format("main", 1),
    "some-suite/good.py": "import grpc\n\nNAME: str = grpc.__name__\n",
    "test_good.py": UNTYPED_PYTHON,
    "web/good.js": "import { double } from './old.js';\n\ndocument.title = `${double(2)}`;\n",
    "tools/good.mjs": "import { cwd } from 'node:process';\n\nconsole.log(cwd());\n",
    "tests/lab/good.test.js": UNTYPED_JAVASCRIPT,
}
# Each file has one mistake, and a part of the message that it must cause.
MISTAKES = {
    "go/format.go": ("package  main\n", "gofmt"),
    "go/printf.go": (PRINT.format("bad", '"text"'), "wrong type"),
    "go/tagged.go": ("//go:build solution\n\n" + PRINT.format("tagged", '"text"'), "wrong type"),
    "go/both.go": ("//go:build unix && other\n\n" + PRINT.format("both", '"text"'), "wrong type"),
    "go/only_plan9.go": (PRINT.format("main", '"text"'), "wrong type"),
    "go/other/broken_test.go": (PRINT.format("bad", "missing"), "undefined"),
    "untyped.py": (UNTYPED_PYTHON, "no-untyped-def"),
    "mistyped.py": ('COUNT: int = "text"\n', "assignment"),
    "script": ("#!/usr/bin/env python3\n" + UNTYPED_PYTHON, "no-untyped-def"),
    "web/node.js": ("export const here = process.cwd();\n", "no-undef"),
    "tests/lab/unused.test.js": ("const unused = 1;\n", "no-unused-vars"),
    "web/deep/untyped.js": (UNTYPED_JAVASCRIPT, "TS7006"),
    "tools/mistyped.mjs": ("process.exit([]);\n", "TS2345"),
}


def write(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def test_only_the_mistakes_of_new_files_are_reported(sandbox):
    root = sandbox.path
    write(root, {name: (ROOT / name).read_text() for name in SETTINGS})
    write(root, EXEMPT | CORRECT | {".ci/exempt.txt": "\n".join(EXEMPT)})
    run("git", "init", cwd=root)
    run(sys.executable, root / ".ci/lint_new.py")

    write(root, {name: text for name, (text, _) in MISTAKES.items()})
    result = run(sys.executable, root / ".ci/lint_new.py", check=False)
    assert result.returncode == 1
    for name, (_, message) in MISTAKES.items():
        # ESLint prints the name of a file on a line of its own.
        pattern = rf"{re.escape(Path(name).name)}\b.*\n?.*{message}"
        assert re.search(pattern, result.stdout), f"{name}:\n{result.stdout}"
    assert "old." not in result.stdout and "good." not in result.stdout, result.stdout
