"""Builds the test suites of etcd and Kubernetes from their published Go modules."""

import dataclasses
import json
import os
import shutil
import sys
from pathlib import Path

from tests.harness import programs
from tests.harness.processes import ROOT, output, run

HERE = ROOT / "tests/upstream"
RESULTS = programs.TARGET / "upstream"
ETCD_TESTS = "go.etcd.io/etcd/tests/v3"
INTEGRATION = ROOT / programs.KUBERNETES_MODULE
KUBERNETES_PACKAGES = [
    "registry/generic/registry",
    "storage/cacher",
    "storage/cacher/consistency",
    "storage/cacher/delegator",
    "storage/etcd3",
    "storage/etcd3/preflight",
    "storage/storagebackend/factory",
]
# The packages of Kubernetes' integration tests, each with a pattern for those that stress storage.
INTEGRATION_TESTS = {
    "apimachinery": "^Test",
    "apiserver": "^Test(List|GetOptions|APIList|Watch|Sharded|Delet|PatchConflicts|MaxResource)",
    "apiserver/storage": "^Test",
    "controlplane/transformation": "^Test(Secrets|Storage|.*Corrupt|AllowUnsafe|CRAllowUnsafe)",
    "etcd": "^Test",
}


@dataclasses.dataclass
class Package:
    """The compiled tests of a Go package, with the directory of their source."""

    suite: str
    command: list
    directory: Path
    env: dict
    pattern: str = "^Test"

    def test_names(self):
        # The integration tests start a server even to list themselves.
        command = [*self.command, f"-test.list={self.pattern}"]
        return output(*command, cwd=self.directory, env=self.env).split()


def build(sandbox, suite):
    """Returns the packages of a suite."""
    if suite == "kubernetes":
        return build_kubernetes(sandbox)
    if suite == "integration":
        return [build_integration(sandbox, name) for name in INTEGRATION_TESTS]
    return [build_etcd(sandbox, suite)]


def build_kubernetes(sandbox):
    module = HERE / "kubernetes"
    source = sandbox.path / "apiserver"
    copy_dependency(module, "k8s.io/apiserver", source)
    env = {"SERVER_BINARY": programs.tenure()}
    packages = []
    for name in KUBERNETES_PACKAGES:
        binary = sandbox.path / name.replace("/", "-")
        go(module, "test", "-c", "-o", binary, f"k8s.io/apiserver/pkg/{name}")
        packages.append(Package("kubernetes", [binary], source / "pkg" / name, env))
    return packages


def build_integration(sandbox, name):
    """Returns a package of Kubernetes' integration tests, which start `etcd` from the path."""
    source = sandbox.path / "kubernetes"
    binaries = sandbox.path / "bin"
    if not source.exists():
        copy_dependency(INTEGRATION, "k8s.io/kubernetes", source)
        copy_dependency(INTEGRATION, "k8s.io/api", source / "staging/src/k8s.io/api")
        binaries.mkdir()
        (binaries / "etcd").symlink_to(programs.tenure())
    # Some tests expect the name that `go test` gives the program.
    binary = sandbox.path / f"{Path(name).name}.test"
    package = f"k8s.io/kubernetes/test/integration/{name}"
    go(INTEGRATION, "test", "-c", "-vet=off", "-o", binary, package)
    directory = source / "test/integration" / name
    return Package("integration", [binary], directory, path_with(binaries), INTEGRATION_TESTS[name])


def through_follower(sandbox, package, roles_file):
    """Returns a copy of an integration package whose `etcd` is a follower of three members.

    Each time that one stops, it appends its role to `roles_file`.
    """
    script = f'exec "{sys.executable}" "{INTEGRATION}/follower.py" "{sandbox.path}/bin/etcd" "$@"'
    program = sandbox.write("follower/etcd", f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    env = path_with(program.parent) | {"ROLES_FILE": roles_file}
    return dataclasses.replace(package, suite="follower", env=env)


def path_with(directory):
    return {"PATH": f"{directory}:{os.environ['PATH']}"}


def build_etcd(sandbox, suite):
    module = sandbox.path / "module"
    source = module / "tests"
    shutil.copytree(HERE / "etcd", module, ignore=shutil.ignore_patterns("*.in"))
    copy_dependency(module, ETCD_TESTS, source)
    version = go(module, "list", "-m", "-f", "{{.Version}}", ETCD_TESTS)
    go(module, "mod", "edit", f"-replace={ETCD_TESTS}=./tests")
    download = go(sandbox.path, "mod", "download", "-json", f"go.etcd.io/etcd/v3@{version}")
    shutil.copy(Path(json.loads(download)["Dir"], "etcd.conf.yml.sample"), module)
    env = {}
    server_flags = ""
    if suite == "robustness":
        env = adapt_robustness(source / "robustness/report")
        # The suite reads all committed requests from the members' logs.
        server_flags = "--snapshot-catchup-entries=100000000"
    binaries = module / "bin"
    install_binaries(binaries, server_flags)
    go(module, "test", "-c", "-tags=e2e", "-o", module / "test", f"{ETCD_TESTS}/{suite}")
    return Package(suite, [module / "test", "-bin-dir", binaries], source / suite, env)


def install_binaries(directory, server_flags):
    """Creates a directory with etcd's programs, in which Tenure is the server."""
    (directory / "tenure").mkdir(parents=True)
    for tool in ("etcdctl", "etcdutl"):
        (directory / tool).symlink_to(programs.etcd(program=tool))
    # When invoked as `etcd`, Tenure's binary runs the server. etcd's gateway and gRPC proxy are
    # clients, so the real ones run in front of Tenure.
    (directory / "tenure/etcd").symlink_to(programs.tenure())
    (directory / "etcd").write_text(f"""#!/bin/sh
case $1 in gateway | grpc-proxy) exec "{programs.etcd()}" "$@" ;; esac
exec "{directory}/tenure/etcd" "$@" {server_flags}
""")
    (directory / "etcd").chmod(0o755)


def adapt_robustness(report):
    """Replaces two functions in the package `report`, and returns the suite's environment."""
    # The committed requests come from Tenure's log instead of etcd's WAL.
    replace(report / "wal.go", "func PersistedRequestsCluster(", "func persistedRequestsOfEtcd(")
    shutil.copy(HERE / "etcd/tenure_log.go.in", report / "tenure_log.go")
    # Files may be renamed while a data directory is copied.
    replace(report / "report.go", "os.CopyFS(", "copyLiveDirectory(")
    shutil.copy(HERE / "etcd/tenure_copy.go.in", report / "tenure_copy.go")
    run("cargo", "build", "--locked", "--workspace", "--example=print_requests")
    return {
        "PRINT_REQUESTS": programs.TARGET / "debug/examples/print_requests",
        "RESULTS_DIR": RESULTS / "robustness/results",
    }


def copy_dependency(module, dependency, destination):
    """Copies a module out of Go's read-only cache, since tests create sockets beside fixtures."""
    go(module, "mod", "download", dependency)
    shutil.copytree(go(module, "list", "-m", "-f", "{{.Dir}}", dependency), destination)
    run("chmod", "-R", "u+w", destination)


def replace(path, old, new):
    text = path.read_text()
    assert old in text, f"{path} lacks {old}"
    path.write_text(text.replace(old, new))


def go(directory, *arguments):
    env = programs.KUBERNETES_GO if directory in (HERE / "kubernetes", INTEGRATION) else {}
    return output("go", *arguments, cwd=directory, env=env)
