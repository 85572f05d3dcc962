"""The contents of the archives, the packages and the images."""

import filecmp
import json
import re
import shutil
from pathlib import Path

import pytest

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import output, run
from tests.release.downloads import VERSION


def check_serves(sandbox, *command, **options):
    """Starts a member with the command, checks that it stores a key, and returns it."""
    cluster = Cluster(sandbox, 1, command=command, **options).start()
    cluster.ctl("put", "key", "value")
    assert cluster.ctl("get", "key", "--print-value-only") == "value"
    return cluster.members[0]


def test_checksums_cover_all_files(dist):
    """SHA256SUMS has the correct sum of every other file."""
    lines = output("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=dist).splitlines()
    checked = {line.partition(":")[0] for line in lines}
    assert checked | {"SHA256SUMS"} == {file.name for file in dist.iterdir()}


def test_archive_serves(sandbox, amd64):
    """The archive's binary stores a key, with this machine's libraries."""
    check_serves(sandbox, amd64.binary, "serve")


def test_archive_serves_with_glibc_2_28(sandbox, downloads):
    """The binary stores a key over TLS, with the oldest glibc that it supports."""
    member = check_serves(sandbox, *downloads.with_oldest_glibc(), "serve", tls=True)
    assert "/libc-2.28.so" in Path(f"/proc/{member.process.pid}/maps").read_text()


def test_archive_has_notices(downloads):
    """The archive has the licences of the crates in the binary."""
    assert "\naws-lc-sys " in (downloads.unpacked / "THIRD-PARTY-NOTICES").read_text()


def test_documentation_has_no_dead_link(sandbox, downloads):
    """The archive and the package have the documentation, and all files that it links to."""
    run("dpkg-deb", "--extract", downloads.package, sandbox.path)
    for directory in (downloads.unpacked, sandbox.path / "usr/share/doc/tenure"):
        targets = [
            document.parent / link
            for document in directory.rglob("*.md")
            for link in re.findall(r"\]\(([^)#:\s]+)[)#]", document.read_text())
        ]
        assert directory / "docs/reference/stability.md" in targets
        assert [target for target in targets if not target.exists()] == []


def test_alerts_and_dashboard_are_included(sandbox, downloads):
    """The archive and the package have the files where monitoring.md says."""
    run("dpkg-deb", "--extract", downloads.package, sandbox.path)
    for directory in (downloads.unpacked, sandbox.path / "usr/share/doc/tenure"):
        names = {file.name for file in (directory / "examples").iterdir()}
        assert names == {"tenure.json", "tenure.rules.yml"}


def test_sbom_lists_the_linked_crates(downloads):
    """The SBOM has each crate of the third-party notices, and no test framework."""
    components = json.loads(downloads.sbom.read_text())["components"]
    listed = {(it["name"], it.get("version")) for it in components}
    notices = (downloads.unpacked / "THIRD-PARTY-NOTICES").read_text().partition("=====")[0]
    linked = set(re.findall(r"^(\S+) (\d\S+): ", notices, re.MULTILINE))
    assert linked and linked <= listed
    assert ("tenure-raft", VERSION) in listed
    assert "proptest" not in dict(listed)


def test_sbom_of_the_image_lists_its_debian_packages(downloads):
    """A scanner finds the versions of the image's libraries and CAs."""
    components = json.loads(downloads.image.with_suffix(".cdx.json").read_text())["components"]
    packages = {it["name"] for it in components if it.get("purl", "").startswith("pkg:deb/debian/")}
    assert packages == {"ca-certificates", "libc6", "libgcc-s1"}


def test_package_has_the_binary_of_the_archive(sandbox, downloads):
    """The package names its architecture, and does not ask for a newer glibc than 2.28."""
    field = ["dpkg-deb", "--field", downloads.package]
    assert output(*field, "Architecture") == downloads.architecture
    assert int(re.search(r"libc6 \(>= 2\.(\d+)", output(*field, "Depends"))[1]) <= 28
    run("dpkg-deb", "--extract", downloads.package, sandbox.path)
    run("dpkg-deb", "--control", downloads.package, sandbox.path / "DEBIAN")
    assert "usr/bin/tenure: OK" in output("md5sum", "--check", "DEBIAN/md5sums", cwd=sandbox.path)
    assert filecmp.cmp(sandbox.path / "usr/bin/tenure", downloads.binary, shallow=False)
    assert (sandbox.path / "usr/bin/tenure-workbench").exists()
    for command in ("serve", "bench-put"):
        assert (sandbox.path / f"usr/share/man/man1/tenure-{command}.1.gz").exists()


@pytest.mark.root
@pytest.mark.parametrize("command", [None, ["/usr/local/bin/etcd"]], ids=["default", "as-etcd"])
def test_image_serves(sandbox, downloads, command):
    """The image stores a key, with its own command and with that of etcd's image."""
    programs.debian("buildah")
    buildah = ["buildah", "--storage-driver=vfs", f"--root={sandbox.path}/containers"]
    container = output(*buildah, "from", "--quiet", f"docker-archive:{downloads.image}")
    root = Path(output(*buildah, "mount", container))
    image = json.loads(output(*buildah, "inspect", container))["OCIv1"]
    assert image["architecture"] == downloads.architecture
    assert (root / "usr/share/doc/tenure/THIRD-PARTY-NOTICES").read_text()
    assert filecmp.cmp(root / "usr/bin/tenure", downloads.binary, shallow=False)

    for program in downloads.emulator():
        shutil.copy(program, root / "usr/bin")
    command = command or image["config"]["Entrypoint"] + image["config"]["Cmd"]
    check_serves(sandbox, "chroot", root, *downloads.emulator(), *command)
