"""The files that `packaging/release` has written."""

import tomllib
from pathlib import Path

from tests.harness import programs
from tests.harness.processes import ROOT, output, run

VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
# The name of each architecture in Debian and in images, and its name in Rust and QEMU.
MACHINES = {"amd64": "x86_64", "arm64": "aarch64"}


class Downloads:
    """The files for one architecture. The archive is unpacked below `scratch`."""

    def __init__(self, directory, architecture, scratch):
        name = f"tenure-{VERSION}-linux-{architecture}"
        self.architecture = architecture
        self.package = directory / f"tenure_{VERSION}-1_{architecture}.deb"
        self.image = directory / f"{name}.image.tar"
        self.sbom = directory / f"{name}.cdx.json"
        run("tar", "--extract", "--file", directory / f"{name}.tar.gz", "--directory", scratch)
        self.unpacked = scratch / name
        self.binary = self.unpacked / "tenure"

    def emulator(self):
        """Returns the words that precede a command of this architecture on an x86-64 machine."""
        if self.architecture == "amd64":
            return []
        programs.debian("qemu-user-static")
        return ["/usr/bin/qemu-aarch64-static"]

    def with_oldest_glibc(self):
        """Returns a command that runs the binary with the loader and libraries of glibc 2.28."""
        compiler = f"{MACHINES[self.architecture]}-conda-linux-gnu-gcc"
        sysroot = Path(output("packaging/toolchain", compiler, "-print-sysroot"))
        libgcc = Path(output("packaging/toolchain", compiler, "-print-file-name=libgcc_s.so.1"))
        libraries = f"{sysroot}/lib64:{libgcc.parent}"
        loader = [sysroot / "lib64/ld-2.28.so", "--inhibit-cache", "--library-path", libraries]
        return [*self.emulator(), *loader, self.binary]
