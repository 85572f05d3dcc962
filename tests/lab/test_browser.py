"""Tests the pages of `tenure lab` and `tenure console` in Chromium. Needs Node.js and npm.

Each test in the files *.test.js is a case. These environment variables are optional:

    ENGINE    an existing result of lab/lab/wasm/build
    PLANTED   an existing result of `tests/planted/run --build`
    ETCD      an existing binary of etcd
    SHOTS     a directory for screenshots of every scene and of the console
"""

import functools
import os
import re
from pathlib import Path

import pytest

from tests.harness import programs
from tests.harness.processes import ROOT, output, run

HERE = ROOT / "tests/lab"
SMOKE = {
    "page.test.js": "an intervention changes the future and not the past, and undo takes it back",
    "report.test.js": "the text of a node is escaped",
    "console.test.js": "it shows the leader and all members",
}


@functools.cache
def build_engine():
    target = "wasm32-unknown-unknown"
    path = os.environ["PATH"]
    if not Path(output("rustc", "--print=target-libdir", f"--target={target}")).is_dir():
        toolchain = programs.conda("rust=1.96.0", f"rust-std-{target}=1.96.0")
        path = f"{toolchain}:{path}"
    return output(ROOT / "lab/lab/wasm/build", env={"PATH": path})


def build_planted():
    run(ROOT / "tests/planted/run", "--build")
    return programs.TARGET / "simulation/tenure-planted"


# The variables that a test can ask for with `needs(…)`, and the functions that build their files.
BUILDERS = {
    "ENGINE": build_engine,
    "PLANTED": build_planted,
    "ETCD": lambda: programs.etcd(programs.NEWEST_ETCD),
}


def declared_tests(path):
    """Returns the title of each test in a file, with the variable that it needs, if any."""
    source = path.read_text()
    found = re.findall(r"""^test\((['"])(.+?)\1, (?:needs\('(\w+)'\))?""", source, re.MULTILINE)
    calls = re.findall(r"^ *test\b", source, re.MULTILINE)
    assert found and len(found) == len(calls), f"cannot list all tests of {path}"
    return [(title, variable) for _, title, variable in found]


def other_cases():
    for path in sorted(HERE.glob("*.test.js")):
        for title, variable in declared_tests(path):
            is_wanted = variable != "SHOTS" or os.getenv("SHOTS")
            if is_wanted and title != SMOKE.get(path.name):
                words = [path.name.removesuffix(".test.js"), *re.findall(r"\w+", title)]
                yield pytest.param(path.name, title, variable, id="-".join(words))


@pytest.fixture(scope="module", autouse=True)
def node_modules():
    run("npm", "install", "--no-audit", "--no-fund", cwd=HERE)


def assert_passes(sandbox, file, title, variable=None):
    programs.debian("chromium")
    env = {"TENURE": programs.tenure(), "BASE_PORT": sandbox.port(12), "TMPDIR": sandbox.path}
    env |= {it: Path(os.environ[it]).absolute() for it in [*BUILDERS, "SHOTS"] if os.getenv(it)}
    if variable and variable not in env:
        env[variable] = BUILDERS[variable]()
    options = ["--test", "--test-reporter=tap", f"--test-name-pattern=^{re.escape(title)}$"]
    report = output("node", *options, file, cwd=HERE, env=env)
    # Node.js also succeeds if the test is skipped, or does not exist.
    assert re.search(rf"^ *ok \d+ - {re.escape(title)}$", report, re.MULTILINE), report


def test_types():
    """The pages' JavaScript passes TypeScript's checks."""
    run("npx", "tsc", "--project", ".", cwd=HERE)


@pytest.mark.parametrize("file", SMOKE)
def test_smoke(sandbox, file):
    """One test each of the laboratory, of a report and of the console passes."""
    assert_passes(sandbox, file, SMOKE[file])


@pytest.mark.parametrize("file, title, variable", list(other_cases()))
def test_in_chromium(sandbox, file, title, variable):
    """Each of the other tests passes, with a browser and servers of its own."""
    assert_passes(sandbox, file, title, variable)
