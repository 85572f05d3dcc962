"""Builds the programs in `examples`, as they are or without their idempotency keys."""

import hashlib
import shutil
from collections.abc import Callable
from pathlib import Path

from tests.harness import programs
from tests.harness.processes import ROOT, run

Command = list[str | Path]

EXAMPLES = ROOT / "examples"
LANGUAGES = ["go", "java", "python"]
# For each language: a file, and the replacements in it that remove the key and the check of the
# confirmation. The retries stay as they are.
WITHOUT_KEY = {
    "go": (
        "once.go",
        {'(ctx, "idempotency-key",': '(ctx, "unknown-header",'},
    ),
    "java": (
        "src/main/java/Once.java",
        {
            "headers.put(KEY, attempt.key());": "",
            "headers == null || !headers.containsKey(EXECUTION)": "false",
        },
    ),
    "python": (
        "once.py",
        {"headers=headers, ": "", '"tenure-execution" not in response.headers': "False"},
    ),
}


def example(language: str, *, with_key: bool = True) -> Command:
    """Returns the command that runs an example."""
    replacements = {} if with_key else WITHOUT_KEY[language][1]

    def built(build: Callable[[Path], object]) -> Path:
        def install(directory: Path) -> None:
            shutil.copytree(EXAMPLES / language, directory)
            _replace(directory / WITHOUT_KEY[language][0], replacements)
            build(directory)

        texts = {file.name: file.read_text() for file in sources(language)}
        version = hashlib.sha256(repr((texts, replacements)).encode()).hexdigest()[:12]
        return programs.installed(f"example-{language}-{version}", install)

    if language == "go":
        return [built(_build_go) / "example"]
    if language == "java":
        directory = built(_build_java)
        # The program ends before the work of the optimizing JIT compiler would pay off.
        return ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{directory}:{directory}/*", "Main"]
    environment = programs.python_environment(EXAMPLES / "python/requirements.txt")
    return [environment / "python", built(lambda _: None) / "main.py"]


def sources(language: str) -> list[Path]:
    """Returns the files of an example, without the products of a build."""
    directory = EXAMPLES / language
    files = [*directory.iterdir(), *directory.glob("src/**/*")]
    suffixes = (".go", ".mod", ".sum", ".java", ".xml", ".py")
    return sorted(file for file in files if file.suffix in suffixes)


def _replace(file: Path, replacements: dict[str, str]) -> None:
    text = file.read_text()
    for old, new in replacements.items():
        assert text.count(old) == 1, f"{file.name} must contain {old!r} once"
        text = text.replace(old, new)
    file.write_text(text)


def _build_go(directory: Path) -> None:
    run("go", "build", "-buildvcs=false", "-o", "example", cwd=directory)


def _build_java(directory: Path) -> None:
    options = ["--quiet", "--batch-mode", f"-DoutputDirectory={directory}"]
    run("mvn", *options, "dependency:copy-dependencies", cwd=directory)
    files = directory.glob("src/main/java/*.java")
    run("javac", "-Xlint:all", "-Werror", "-d", directory, "-cp", directory / "*", *files)
