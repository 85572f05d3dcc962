"""Runs linters and type checkers on the Go, Python and JavaScript files that are not exempt.

    tests/python .ci/lint_new.py

The exempt files are listed in exempt.txt, so that a shallow clone needs no history. Tests are
linted, but need no types. Ruff is not here, because `.ci/run` runs it on all Python files.
"""

import json
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
# The directory with the packages and the settings of the JavaScript tools.
NODE_TOOLS = Path("tests/lab")
# The scripts below these directories run in a browser, and all others in Node.js. The same list is
# in eslint.config.js.
PAGES = ("web", "lab/lab/page", "client/console/page", "tools/site")
JAVASCRIPT = (".js", ".mjs", ".cjs")
# The file to which a message of `go vet` or `tsc` refers.
PLACE = re.compile(r"(?:vet: )?([^\s:(]+)[:(]\d")


def run(*command: str | Path, cwd: Path = ROOT) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command, cwd=cwd, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False
    )


def exempt_files() -> set[Path]:
    lines = (ROOT / ".ci/exempt.txt").read_text().splitlines()
    return {Path(line) for line in lines if not line.startswith("#")}


def new_files() -> list[Path]:
    """Returns the files that are neither exempt nor ignored, also those not yet added to Git."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.check_output(command, cwd=ROOT, text=True).split("\0")
    return sorted(
        file for file in set(map(Path, names)) - exempt_files() if (ROOT / file).is_file()
    )


def problems(*command: str | Path) -> Iterator[str]:
    """Yields the output of a command if it fails."""
    result = run(*command)
    if result.returncode != 0:
        yield result.stdout or f"{command[0]} exited with {result.returncode}"


def problems_of_new_files(*command: str | Path, cwd: Path = ROOT) -> Iterator[str]:
    """Yields the messages of a command that also checks the exempt files next to the new ones."""
    result = run(*command, cwd=cwd)
    if result.returncode == 0:
        return
    exempt = {ROOT / file for file in exempt_files()}
    # Indented lines continue a message, and `go vet` prints headings after a `#`.
    messages = re.findall(r"^[^\s#].*(?:\n[ \t].*)*", result.stdout, re.MULTILINE)
    for message in messages or [f"{command[0]} exited with {result.returncode}"]:
        place = PLACE.match(message)
        # With this prefix, `go vet` reports that it could not check the package at all.
        if message.startswith("vet: ") or not place or (cwd / place[1]).resolve() not in exempt:
            yield message


def check_go(files: list[Path]) -> Iterator[str]:
    for file in files:
        result = run("gofmt", "-d", file)
        if result.returncode != 0 or result.stdout:
            yield f"{file} is not formatted by gofmt:\n{result.stdout}"
    for directory, *arguments in sorted({go_vet_target(file) for file in files}):
        yield from problems_of_new_files("go", "vet", *arguments, cwd=ROOT / directory)


def go_vet_target(file: Path) -> tuple[str, ...]:
    """Returns the directory and the arguments with which `go vet` checks a file."""
    constraint = re.search(r"^//go:build (.*)", (ROOT / file).read_text(), re.MULTILINE)
    wanted = set(re.findall(r"(?<![!\w])\w+", constraint[1] if constraint else ""))
    # These tags would also select files of the standard library.
    reserved = {
        "ignore",
        "unix",
        "cgo",
        *re.findall(r"\w+", run("go", "tool", "dist", "list").stdout),
    }
    tags = "-tags=" + ",".join(sorted(wanted - reserved))
    template = "{{.GoFiles}} {{.CgoFiles}} {{.TestGoFiles}} {{.XTestGoFiles}}"
    listed = run("go", "list", "-e", tags, "-f", template, ".", cwd=ROOT / file.parent).stdout
    # A file that is in no module, or not built on this platform, is checked by itself.
    return str(file.parent), tags, "." if file.name in re.split(r"[][\s]", listed) else file.name


def is_python_source(file: Path) -> bool:
    if file.suffix in (".py", ".pyi"):
        return not file.name.startswith("test_") and file.name != "conftest.py"
    with (ROOT / file).open("rb") as content:
        return not file.suffix and re.match(rb"#!.*python", content.readline(200)) is not None


def check_python(files: list[Path]) -> Iterator[str]:
    # Files of different directories can have the same module name, which one run would refuse.
    for directory in sorted({file.parent for file in files}):
        neighbours = [file for file in files if file.parent == directory]
        yield from problems(sys.executable, "-m", "mypy", *neighbours)


def check_javascript(files: list[Path]) -> Iterator[str]:
    if not files:
        return
    install = ["npm", "install", "--no-audit", "--no-fund", "--prefer-offline"]
    yield from problems(*install, "--prefix", NODE_TOOLS)
    programs = ROOT / NODE_TOOLS / "node_modules/.bin"
    settings = NODE_TOOLS / "eslint.config.js"
    yield from problems(programs / "eslint", "--config", settings, "--max-warnings=0", *files)
    sources = [file for file in files if not file.stem.endswith(".test")]
    in_browser = [file for file in sources if any(map(file.is_relative_to, PAGES))]
    in_node = [file for file in sources if file not in in_browser]
    # These keep the DOM's types, because the browser tests have functions that run in a page.
    node_options = {"types": ["node"], "skipLibCheck": True}
    yield from check_types(programs / "tsc", in_browser, {})
    yield from check_types(programs / "tsc", in_node, node_options)


def check_types(tsc: Path, files: list[Path], options: dict[str, object]) -> Iterator[str]:
    """Runs `tsc` on the files, with the settings of the pages and these further options."""
    if not files:
        return
    project = {
        "extends": str(ROOT / NODE_TOOLS / "tsconfig.json"),
        "compilerOptions": {"typeRoots": [str(ROOT / NODE_TOOLS / "node_modules/@types")]}
        | options,
        "include": [],
        "files": [str(ROOT / file) for file in files],
    }
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "tsconfig.json").write_text(json.dumps(project))
        yield from problems_of_new_files(tsc, "--project", directory, "--pretty", "false")


def main() -> int:
    files = new_files()
    go = [file for file in files if file.suffix == ".go"]
    python = [file for file in files if is_python_source(file)]
    javascript = [file for file in files if file.suffix in JAVASCRIPT]
    print(f"new files: {len(go)} in Go, {len(python)} in Python, {len(javascript)} in JavaScript")
    found = [*check_go(go), *check_python(python), *check_javascript(javascript)]
    for problem in found:
        print(problem)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
