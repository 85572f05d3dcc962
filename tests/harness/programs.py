"""Builds and installs the programs that scenarios run. Each function returns a path."""

import contextlib
import fcntl
import functools
import hashlib
import json
import os
import re
import shutil
import sys
from pathlib import Path

from tests.harness.processes import ROOT, output, run

TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
DIRECTORY = Path(os.environ.get("PROGRAMS_DIR", TARGET / "programs")).resolve()


def etcd_version_of(module):
    """Returns the version of etcd that the Go module in the directory `module` requires."""
    return re.search(r"etcd/server/v3 v(\S+)", (ROOT / module / "go.mod").read_text())[1]


# The version of etcd whose behaviour Tenure reproduces.
REFERENCE_ETCD = etcd_version_of("tests")
# The version of etcd that the benchmarks measure.
NEWEST_ETCD = etcd_version_of("bench")
# The Go module that locks Kubernetes 1.38, and the newer Go that it needs. Go downloads that.
KUBERNETES_MODULE = "tests/upstream/integration"
KUBERNETES_GO = {"GOTOOLCHAIN": "go1.27.3"}


@contextlib.contextmanager
def _locked(name):
    DIRECTORY.mkdir(parents=True, exist_ok=True)
    with open(DIRECTORY / f"{name}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def installed(name, install):
    """Returns the directory `name`, which `install(directory)` creates once for all runs."""
    directory = DIRECTORY / name
    with _locked(name):
        if not (directory / "installed").exists():
            shutil.rmtree(directory, ignore_errors=True)
            install(directory)
            (directory / "installed").touch()
    return directory


def digest(path):
    """Returns a short hash of a file, to name an installation that depends on the file."""
    return hashlib.sha256((ROOT / path).read_bytes()).hexdigest()[:12]


@functools.cache
def tenure():
    """The binary under test: the one that TENURE names, or else the release build."""
    if path := os.environ.get("TENURE"):
        return Path(path).absolute()
    return cargo(".", "tenure")


@functools.cache
def cargo(package_directory, binary, profile="release", *, needs_protoc=False):
    """A Rust program of this repository."""
    directory = ROOT / package_directory
    env = {"PROTOC": shutil.which("protoc") or _vendored_protoc(directory)} if needs_protoc else {}
    options = ["--locked", "--profile", profile, "--target-dir", TARGET]
    run("cargo", "build", *options, cwd=directory, env=env)
    return TARGET / ("debug" if profile == "dev" else profile) / binary


def _vendored_protoc(package_directory):
    metadata = output("cargo", "metadata", "--locked", "--format-version=1", cwd=package_directory)
    manifests = {it["name"]: it["manifest_path"] for it in json.loads(metadata)["packages"]}
    return Path(manifests["protoc-bin-vendored-linux-x86_64"]).parent / "bin/protoc"


@functools.cache
def go(module, package, name=None):
    """A Go program, built with the versions that the module in the directory `module` locks."""
    name = name or Path(module, package).name
    directory = "-".join(Path("go", module, package).parts)
    with _locked(directory):
        run(
            "go",
            "build",
            "-C",
            module,
            "-buildvcs=false",
            "-o",
            DIRECTORY / directory / name,
            package,
        )
    return DIRECTORY / directory / name


@functools.cache
def etcd(version=REFERENCE_ETCD, program="etcd"):
    """A release of `etcd`, `etcdctl` or `etcdutl`."""
    if version.startswith("3.4."):
        return conda(f"etcd={version}") / program
    package = f"go.etcd.io/etcd/{'server' if program == 'etcd' else program}/v3"

    def install(directory):
        directory.mkdir()
        module = directory
        if version == REFERENCE_ETCD:
            module = ROOT / "tests"
        elif (version, program) == (NEWEST_ETCD, "etcd"):
            module = ROOT / "bench"
        else:
            run("go", "mod", "init", "etcd", cwd=module)
            run("go", "get", f"{package}@v{version}", cwd=module)
        run("go", "build", "-o", directory / program, package, cwd=module)

    return installed(f"{program}-{version}", install) / program


def etcdctl():
    """The reference version of etcdctl."""
    return etcd(program="etcdctl")


def newest_apiserver():
    """kube-apiserver 1.38, from its source. The first build takes a quarter of an hour."""

    def install(directory):
        command = ["go", "build", "-o", f"{directory}/", "k8s.io/kubernetes/cmd/kube-apiserver"]
        run(*command, cwd=ROOT / KUBERNETES_MODULE, env=KUBERNETES_GO)

    version = digest(f"{KUBERNETES_MODULE}/go.mod")
    return installed(f"kube-apiserver-{version}", install) / "kube-apiserver"


def conda(*packages):
    """The `bin` directory of packages from conda-forge, each given as `name=version`."""

    def install(directory):
        options = ["--yes", "--quiet", "--prefix", directory, "--channel", "conda-forge"]
        run("micromamba", "create", *options, *packages)

    return installed("-".join(["conda", *packages]).replace("=", "-"), install) / "bin"


def python_environment(requirements, interpreter=sys.executable):
    """The `bin` directory of a virtual environment with the packages of a requirements file."""

    def install(directory):
        run(interpreter, "-m", "venv", directory)
        run(directory / "bin/pip", "install", "--no-deps", "--requirement", requirements)

    return installed(f"python-{digest(requirements)}", install) / "bin"


def class_path(profile, pom="tests/zookeeper/pom.xml"):
    """The Java class path with the dependencies of a Maven profile."""

    def install(directory):
        options = ["--quiet", "--batch-mode", "--file", pom, "--activate-profiles", profile]
        run("mvn", *options, "dependency:copy-dependencies", f"-DoutputDirectory={directory}")

    return installed(f"jars-{profile}-{digest(pom)}", install) / "*"


@functools.cache
def debian(*packages):
    """Makes sure that system packages are present. Installs them only if CI or INSTALL is set."""
    run(ROOT / ".ci/need", *packages)
