"""Builds the program of each client library. Each function returns the command that runs it."""

import shutil
from pathlib import Path

from tests.harness import programs
from tests.harness.processes import run

HERE = Path(__file__).parent


def go():
    return [programs.go("tests", "./clients/go")]


def python(program="main.py"):
    environment = programs.python_environment(HERE / "python/requirements.txt")
    return [environment / "python", HERE / "python" / program]


def gateway():
    """A Python client that uses HTTP and JSON instead of gRPC."""
    return python("gateway.py")


def node():
    def install(directory):
        shutil.copytree(HERE / "node", directory)
        run("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", cwd=directory)

    return ["node", _installed("node", install) / "main.js"]


def java():
    def install(directory):
        options = ["--quiet", "--batch-mode", f"-DoutputDirectory={directory}"]
        run("mvn", *options, "dependency:copy-dependencies", cwd=HERE / "java")
        run("javac", "-d", directory, "-cp", directory / "*", HERE / "java/Main.java")

    directory = _installed("java", install)
    # The program ends before the work of the optimizing JIT compiler would pay off.
    return ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{directory}:{directory}/*", "Main"]


def rust():
    return [programs.cargo("tests/clients/rust", "suites", "dev", needs_protoc=True)]


GRPC_LIBRARIES = [go, python, node, java, rust]
LIBRARIES = [*GRPC_LIBRARIES, gateway]


def _installed(language, install):
    """Installs a program again whenever a file in its directory has changed."""
    files = sorted(path for path in (HERE / language).iterdir() if path.is_file())
    return programs.installed("-".join(["client", language, *map(programs.digest, files)]), install)
