"""The client-level tests of ZooKeeper's own tests jar. Needs a JDK and Maven.

Member.java starts a Tenure member wherever a test would start a ZooKeeper server. The file `tests`
lists the classes, and gives the reason for each excluded test. To try one, delete its line.
"""

import collections
import re
from pathlib import Path

import pytest

from tests.harness import programs
from tests.harness.processes import run

HERE = Path(__file__).parent
# The superuser that ZooKeeper's pom.xml sets for its tests.
SUPER_DIGEST = "super:D/InIHSb7yEEbrWz8b9l71RjZJU="
DIAGNOSTIC = re.compile(
    r"^result: FAILED|^[\w.$]*(Error|Exception)|at org.apache.zookeeper.*Test| (WARN|ERROR) "
)

JavaClass = collections.namedtuple("JavaClass", "name properties excluded")


def listed_classes():
    classes = []
    for line in (HERE / "tests").read_text().splitlines():
        if not line or line.startswith("#"):
            continue
        name, *rest = line.split()
        if line.startswith(" "):
            classes[-1].excluded.append(name)
        else:
            classes.append(JavaClass(name, properties=rest, excluded=[]))
    return classes


@pytest.fixture(scope="module")
def class_path(module_sandbox):
    """The jars, after the classes of this directory, which replace some of theirs."""
    jars = f"{programs.class_path('zookeeper')}:{programs.class_path('suite')}"
    run("javac", "-nowarn", "-d", module_sandbox.path, "-cp", jars, *HERE.glob("*.java"))
    return f"{module_sandbox.path}:{jars}"


@pytest.mark.parametrize("java_class", listed_classes(), ids=lambda it: it.name)
def test_class(sandbox, class_path, zookeeper_system, java_class):
    """One class of ZooKeeper's own tests passes."""
    ports = ",".join(str(sandbox.port()) for _ in range(100))
    # Each class gets its own JVM, because the tests leave system properties set.
    java = ["java", "-XX:TieredStopAtLevel=1", "-Xmx512m", "-cp", class_path]
    java += [f"-Dbuild.test.dir={sandbox.path}", f"-Dtest.ports={ports}", *java_class.properties]
    java += [f"-Dzookeeper.DigestAuthenticationProvider.superDigest={SUPER_DIGEST}"]
    if zookeeper_system == "tenure":
        java += ["-Dzookeeper.serverCnxnFactory=Member", f"-Dtenure.binary={programs.tenure()}"]
    log = sandbox.start("junit", *java, "Suite", java_class.name, *java_class.excluded).finish(900)

    results = collections.Counter(re.findall(r"^result: (\S+)", log, re.MULTILINE))
    print(dict(results))
    assert not results["FAILED"], "\n".join(filter(DIAGNOSTIC.search, log.splitlines()))
    assert results["passed" if zookeeper_system == "tenure" else "passed-without-member"] > 0
