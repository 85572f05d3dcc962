"""Builds the images that the node loads."""

import re
import shutil
from pathlib import Path

from tests.harness import programs
from tests.harness.processes import output, run
from tests.harness.sandbox import Sandbox


def build_images(directory):
    """Writes archives of localhost/tenure, localhost/busybox and localhost/etcd."""
    programs.debian("buildah", "busybox-static", "ca-certificates")
    directory.mkdir()
    with Sandbox() as storage:
        buildah = ["buildah", "--storage-driver=vfs", f"--root={storage.path}/root"]
        buildah.append(f"--runroot={storage.path}/run")
        builder = " ".join([*buildah, "build"])
        run("packaging/image", "--quiet", env={"BUILDER": builder, "TENURE": programs.tenure()})
        applets = set(output("busybox", "--list").split()) - {"busybox"}
        _build_image_of(buildah, Path(shutil.which("busybox")), "sleep 1000000", applets)
        _build_image_of(buildah, programs.etcd())
        for name in ("tenure", "busybox", "etcd"):
            run(*buildah, "push", name, f"docker-archive:{directory / name}:localhost/{name}")


def _build_image_of(buildah, program, arguments="", links=()):
    """Builds an image that runs one program of this machine, and has its name."""
    container = output(*buildah, "from", "scratch")
    files = output(*buildah, "mount", container)
    run("install", "-D", program, f"{files}/bin/{program.name}")
    # ldd fails for a static program.
    for library in re.findall(r"/\S+", output("ldd", program, check=False)):
        run("install", "-D", library, files + library)
    for name in links:
        Path(files, "bin", name).symlink_to(program.name)
    run(*buildah, "config", "--env=PATH=/bin", f"--cmd={program.name} {arguments}", container)
    run(*buildah, "commit", container, program.name)
