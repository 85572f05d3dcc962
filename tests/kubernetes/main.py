"""Runs scenarios on the node, each in its own namespace. `tests/kubernetes/run` starts this."""

import argparse
import os
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from kube import administrator
from release import SCENARIOS, Release
from scenarios import image, lifecycle, membership, recovery, security, settings  # noqa: F401


def passes(name):
    start = time.monotonic()
    try:
        with closing(Release(f"{name}-{os.getpid()}")) as release:
            SCENARIOS[name](release)
    except Exception:
        print(f"FAILED: {name}\n{traceback.format_exc()}", flush=True)
        return False
    print(f"ok: {name} ({time.monotonic() - start:.0f} s)", flush=True)
    return True


def main():
    parser = argparse.ArgumentParser(prog="tests/kubernetes/run")
    parser.add_argument("--list", action="store_true", help="describe the scenarios")
    parser.add_argument("--jobs", type=int, default=4, help="how many scenarios run at a time")
    parser.add_argument("scenarios", nargs="*", default=list(SCENARIOS))
    arguments = parser.parse_args()
    names = arguments.scenarios
    if unknown := set(names) - set(SCENARIOS):
        parser.error(f"no such scenario: {', '.join(unknown)}; see --list")
    if arguments.list:
        for name in names:
            print(f"{name:25}{SCENARIOS[name].__doc__.splitlines()[0]}")
        return
    # Writes a file, so the threads must not race for the first call.
    administrator()
    with ThreadPoolExecutor(arguments.jobs) as pool:
        failed = [name for name, passed in zip(names, pool.map(passes, names)) if not passed]
    if failed:
        sys.exit(f"FAILED: {' '.join(failed)}")


main()
