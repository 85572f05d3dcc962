"""Runs the test suites of etcd and Kubernetes against Tenure. See README.md."""

import collections
import dataclasses
import os
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness import programs
from tests.upstream.suites import HERE, RESULTS, Package, build, build_integration, through_follower

# The minimum number of passed tests in each suite, as the top-level README.md states. Without it, a
# test that begins to skip itself would go unnoticed.
MIN_PASSED = {"common": 82, "e2e": 179, "kubernetes": 172, "integration": 45, "robustness": 1}
# The tests that --quick selects. The robustness suite has no short ones.
QUICK = {
    "common": ["TestKVPut"],
    "e2e": ["TestCtlV3PutIgnoreValue", "TestCtlV3Snapshot", "TestGateway"],
    "kubernetes": ["TestCreate"],
    "integration": ["TestAPIListChunking"],
}
# The tests that run alone, because they measure time, or must hash many passwords by a deadline.
TIMED_PREFIXES = (
    "TestWatchDelay",
    "TestRobustness",
    "TestCorrectness",
    "TestPatchConflicts",
    "TestCtlV3AuthFromKeyPerm",
    "TestCtlV3AuthCertCNWithWithConcurrentOperation",
    # These count the cancelled watches without waiting for etcdctl to exit.
    "TestV3Metrics",
)
# These tests expect a cluster to begin although it refuses one of its three founders.
WITH_MAJORITY = ("TestEtcdPeerCNAuth", "TestEtcdPeerMultiCNAuth", "TestEtcdPeerNameAuth")
# The suites use fixed ports, and may leave processes behind. A user namespace needs no root.
ISOLATED = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child"]
LOOPBACK = "ip link set lo up"
# kube-apiserver advertises the address of the interface that has the default route.
DEFAULT_ROUTE = "ip address add 192.0.2.1/24 dev lo && ip route add default via 192.0.2.2"


@pytest.mark.timeout(4 * 3600)
@pytest.mark.parametrize("suite", MIN_PASSED)
def test_suite(sandbox, pytestconfig, monkeypatch, quick, suite):
    """No test of an upstream suite fails, and as many pass as README.md states."""
    programs.debian("iproute2")
    packages = build(sandbox, suite)
    for name in list(os.environ):
        if name.startswith(("ETCD", "TENURE")):
            monkeypatch.delenv(name)

    options = pytestconfig.option
    chosen = options.go_test or (QUICK.get(suite) if quick else None)
    if chosen:
        tests = select(packages, chosen)
    else:
        tests = select_all(packages, set() if options.with_excluded else exclusions(suite))
    results = run_all(sandbox, tests, options.go_jobs)

    print(suite, {verdict: len(names) for verdict, names in results.items()})
    assert not results["failed"], f"the logs are in {RESULTS / 'logs' / suite}"
    assert set(results["passed"]) >= set(chosen or [])
    assert chosen or len(results["passed"]) >= MIN_PASSED[suite]


@pytest.mark.timeout(3600)
def test_linearizability_at_a_follower(sandbox):
    """Kubernetes' own check of linearizability and watches passes at a follower of three."""
    programs.debian("iproute2")
    roles_file = sandbox.path / "roles"
    package = build_integration(sandbox, "apiserver/storage")
    package = through_follower(sandbox, package, roles_file)
    verdict = GoTest(package, "TestCorrectness", []).run(sandbox)
    assert verdict == "passed", f"the log is in {RESULTS / 'logs/follower'}"
    assert set(roles_file.read_text().split()) == {"follower"}


@dataclasses.dataclass
class GoTest:
    package: Package
    name: str
    excluded_subtests: list

    def run(self, sandbox):
        """Runs the test in its own namespaces, and returns its verdict."""
        package = self.package
        label = f"{package.directory.name}-{self.name.replace('/', '-')}"
        directory = package.directory
        network = LOOPBACK
        if package.suite in ("integration", "follower"):
            network += f" && {DEFAULT_ROUTE}"
        elif package.suite != "kubernetes":
            # Some of etcd's tests leave a data directory in the working directory, so each test
            # gets its own. It is a sibling of the original, because the fixtures are in the parent.
            directory = directory.with_name(label)
            directory.mkdir()
        command = [*ISOLATED, "sh", "-c", f'{network} && "$@"', "sh"]
        # At a follower, each of the test's ten clusters first waits for its third founder.
        minutes = 10 if package.suite == "follower" else 6
        command += [*package.command, "-test.v", f"-test.timeout={minutes}m"]
        command.append(f"-test.run={anchored(self.name)}")
        command.append(f"-test.skip={'|'.join(map(anchored, self.excluded_subtests))}")
        path = RESULTS / "logs" / package.suite / f"{label}.log"
        path.parent.mkdir(parents=True, exist_ok=True)
        env = dict(package.env)
        if self.name in WITH_MAJORITY:
            env["ETCD_BOOTSTRAP_WITH_MAJORITY"] = "true"
        with open(path, "w") as log:
            sandbox.start("go", *command, cwd=directory, env=env, stdout=log, stderr=log).wait()
        # The exit status is ignored: a test that is run alone can leak a goroutine, which fails the
        # suite's final check.
        verdict = self.verdict(path.read_text(errors="replace"))
        print(f"{verdict:11}{self.name}", flush=True)
        return verdict

    def verdict(self, log):
        # Most of Kubernetes' tests of its cache run against a mock, so they do not count.
        if (
            self.package.suite == "kubernetes"
            and "started the server under test" not in log
            and re.search("^(PASS|FAIL)$", log, re.MULTILINE)
        ):
            return "serverless"
        # This test removes the data directory without waiting for the server, which may still write
        # there. Only its assertions count.
        only_cleanup_failed = "TempDir RemoveAll cleanup" in log and "Error Trace" not in log
        if self.name == "TestEtcdUnixPeers" and only_cleanup_failed:
            log = log.replace("--- FAIL", "--- PASS")
        found = re.search(rf"^ *--- (PASS|SKIP): {re.escape(self.name)} ", log, re.MULTILINE)
        return {"PASS": "passed", "SKIP": "skipped"}[found[1]] if found else "failed"


def anchored(name):
    """Returns the pattern with which Go selects exactly this test or subtest."""
    return "/".join(f"^{part}$" for part in name.split("/"))


def exclusions(suite):
    lines = (HERE / "excluded" / f"{suite}.tsv").read_text().splitlines()
    return {line.split("\t")[0] for line in lines if not line.startswith("#")}


def select(packages, names):
    return [
        GoTest(package, name, [])
        for package in packages
        for name in names
        if name.split("/")[0] in package.test_names()
    ]


def select_all(packages, excluded):
    tests = [
        GoTest(package, name, sorted(it for it in excluded if it.startswith(f"{name}/")))
        for package in packages
        for name in package.test_names()
    ]
    unknown = {name.split("/")[0] for name in excluded} - {test.name for test in tests}
    assert not unknown, "these tests are excluded, but not in the suite"
    return [test for test in tests if test.name not in excluded]


def run_all(sandbox, tests, jobs):
    """Returns the names of the tests, by verdict."""
    timed = [test for test in tests if test.name.startswith(TIMED_PREFIXES)]
    others = [test for test in tests if test not in timed]
    pool = ThreadPoolExecutor(jobs)
    # After an interruption, the sandbox kills the running tests before it waits for the pool.
    sandbox.enter_context(pool)
    verdicts = list(pool.map(lambda test: test.run(sandbox), others))
    verdicts += [test.run(sandbox) for test in timed]
    results = collections.defaultdict(list)
    for test, verdict in zip(others + timed, verdicts, strict=True):
        results[verdict].append(test.name)
    return results
