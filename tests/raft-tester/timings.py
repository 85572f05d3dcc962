"""Prints the tables of bench/raft-tester. The arguments are options of the tester."""

import os
import re
import sys
import time

from tests.harness import programs
from tests.harness.sandbox import Sandbox

from .tester import REQUIRED_STAGES, RaftTester, model, model_mistakes


def print_stages(tester):
    print("| stage | simulated seconds | real seconds | ratio |")
    print("|---|--:|--:|--:|")
    for stage in REQUIRED_STAGES:
        text = tester.run(model(), f"--stage={stage}")
        found = re.search(r"(\d+) s of simulated time in ([\d.]+) s", text)
        simulated, real = int(found[1]), float(found[2])
        print(f"| {stage} | {simulated} | {real:.1f} | {simulated / real:.0f} |")


def print_mistakes(tester):
    print("| mistake | stage | seed | rule | faults | seconds |")
    print("|---|---|--:|---|--:|--:|")
    for name, stage in model_mistakes().items():
        began = time.monotonic()
        found = tester.first_violation(model(f"--mistake={name}"), f"--stage={stage}")
        real = time.monotonic() - began
        print(f"| {name} | {stage} | {found.seed} | {found.rule} | {found.faults} | {real:.1f} |")


def main():
    # A build must not be timed, and may use all cores.
    programs.tenure()
    os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
    with Sandbox() as sandbox:
        tester = RaftTester([f"--reports={sandbox.path}", *sys.argv[1:]])
        print_stages(tester)
        print()
        print_mistakes(tester)


if __name__ == "__main__":
    main()
