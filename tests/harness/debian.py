"""Programs from Debian's packages, without installing them."""

from tests.harness import programs
from tests.harness.processes import run


def unpacked(package):
    """Returns the `bin` directory of a package. Needs no privileges, and starts no service."""

    def unpack(directory):
        directory.mkdir()
        if run("apt-get", "download", package, cwd=directory, check=False).returncode != 0:
            run("apt-get", "update")
            run("apt-get", "download", package, cwd=directory)
        run("dpkg-deb", "--extract", *directory.glob("*.deb"), directory)

    return programs.installed(f"debian-{package}", unpack) / "usr/bin"
