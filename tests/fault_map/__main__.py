"""Runs the fault map, and fails if Tenure is worse than etcd in a cell. Needs root and Go.

    tests/python -m tests.fault_map                        the whole map
    tests/python -m tests.fault_map '3/disk/*/leader/*'    some cells

The whole map also fails if fewer than a quarter of its cells are better. The output directory gets
each run's figures in results.jsonl, the table in fault-map.txt, and the picture in fault-map.svg.
"""

import argparse
import collections
import fnmatch
import json
import multiprocessing
import os
import queue
import signal
import sys
import time
import traceback
from pathlib import Path

from tests.fault_map import picture, trial, verdict
from tests.fault_map.grid import CELLS
from tests.harness import programs

SYSTEMS = ("tenure", "etcd")
# A run is mostly idle, but its start is not. The slots spread the starts over time.
JOBS_PER_CORE = 9
_start_slots = multiprocessing.get_context("fork").Semaphore(2 * os.cpu_count())


def parse_arguments():
    parser = argparse.ArgumentParser(
        prog="tests/python -m tests.fault_map",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("patterns", nargs="*", metavar="PATTERN", help="cell names, with the shell's wildcards")
    add("--list", action="store_true", help="print the names of the selected cells")
    add("--jobs", type=int, default=JOBS_PER_CORE * os.cpu_count(), help="runs at a time")
    add("--system", choices=SYSTEMS, help="run only this system once, and print its figures")
    add("--output", type=Path, default=programs.TARGET / "fault-map", metavar="DIRECTORY")
    add("--reuse-etcd", type=Path, metavar="FILE", help="take etcd's runs from earlier results")
    add("--resume", action="store_true", help="keep the runs that the output directory has")
    add("--keep-logs", action="store_true", help="copy all logs to the output directory")
    arguments = parser.parse_args()
    for pattern in arguments.patterns:
        if not select([pattern]):
            parser.error(f"no cell matches {pattern}")
    return arguments


def select(patterns):
    return [it for it in CELLS if any(fnmatch.fnmatchcase(it.name, p) for p in patterns or ["*"])]


def earlier_records(arguments):
    def read(path):
        return [it for it in map(json.loads, path.read_text().splitlines()) if "figures" in it]

    records = read(arguments.output / "results.jsonl") if arguments.resume else []
    if arguments.reuse_etcd:
        reused = [it for it in read(arguments.reuse_etcd) if it["system"] == "etcd"]
        records += [it for it in reused if it not in records]
    return records


def run_in_worker(cell, system, log_directory):
    record = {"cell": cell.name, "system": system}
    try:
        return record | trial.run_trial(cell, system, _start_slots, log_directory)
    except Exception:
        return record | {"error": traceback.format_exc()}


class Runner:
    """Runs each cell until its verdict is final."""

    def __init__(self, arguments, records, results_file):
        self._arguments = arguments
        self._systems = [arguments.system] if arguments.system else SYSTEMS
        self._results_file = results_file
        self._failed = set()
        # The figures of each run, by cell name and system.
        self.runs = collections.defaultdict(list)
        for record in records:
            self._add(record)

    def run(self, cells):
        trial.prepare(self._systems)
        by_name = {cell.name: cell for cell in cells}
        finished = queue.SimpleQueue()
        waiting = collections.deque(it for cell in cells for it in self._next_runs(cell))
        unfinished = collections.Counter(cell.name for cell, _ in waiting)
        running = 0
        # Only the parent reacts to Ctrl-C. It then terminates the workers, which clean up.
        ignore = (signal.signal, (signal.SIGINT, lambda *_: None))
        with multiprocessing.get_context("fork").Pool(self._arguments.jobs, *ignore) as pool:
            while waiting or running:
                while waiting and running < self._arguments.jobs:
                    cell, system = waiting.popleft()
                    job = (cell, system, self._log_directory(cell, system))
                    pool.apply_async(run_in_worker, job, callback=finished.put)
                    running += 1
                record = finished.get()
                running -= 1
                self._add(record)
                cell = by_name[record["cell"]]
                unfinished[cell.name] -= 1
                if not unfinished[cell.name]:
                    # Repeats go first, or the last ones would run on a nearly idle machine.
                    repeats = self._next_runs(cell)
                    waiting.extendleft(repeats)
                    unfinished[cell.name] = len(repeats)
                    if not repeats:
                        left = len(+unfinished)
                        print(f"[{left:3} left] {self.describe(cell)}", file=sys.stderr)
            # An idle worker can miss the signal with which the pool would terminate it.
            pool.close()
            pool.join()

    def comparison(self, cell):
        tenure, etcd = (self.runs[cell.name, system] for system in SYSTEMS)
        is_complete = tenure and etcd and cell.name not in self._failed
        return verdict.compare(tenure, etcd) if is_complete else None

    def has_failed(self, cell):
        return cell.name in self._failed

    def describe(self, cell):
        """Returns the cell's row of the table."""
        if self.has_failed(cell):
            return f"{cell.name:46} failed"
        if system := self._arguments.system:
            figures = self.runs[cell.name, system][-1]
            return f"{cell.name:46} " + " ".join(f"{name}={it}" for name, it in figures.items())
        comparison = self.comparison(cell)
        differences = ", ".join(map(str, comparison.losses or comparison.wins))
        mark = verdict.mark(cell.name, comparison)
        return f"{cell.name:46} {mark:9} {comparison.runs:4}  {differences}".rstrip()

    def _next_runs(self, cell):
        if self.has_failed(cell):
            return []
        needed = 1
        if not self._arguments.system and (comparison := self.comparison(cell)):
            needed = 0 if comparison.is_final else comparison.runs + 1
        return [(cell, it) for it in self._systems if len(self.runs[cell.name, it]) < needed]

    def _add(self, record):
        print(json.dumps(record), file=self._results_file, flush=True)
        if "error" in record:
            print(f"{record['cell']} with {record['system']}: {record['error']}", file=sys.stderr)
            self._failed.add(record["cell"])
        else:
            self.runs[record["cell"], record["system"]].append(record["figures"])

    def _log_directory(self, cell, system):
        if not self._arguments.keep_logs:
            return None
        number = len(self.runs[cell.name, system]) + 1
        return self._arguments.output / "logs" / cell.name.replace("/", "_") / f"{system}-{number}"


def report(runner, cells, directory):
    """Prints the table, writes it and the picture, and returns the violations of the contract."""
    marks = {cell.name: verdict.mark(cell.name, runner.comparison(cell)) for cell in cells}
    lines = [f"{'cell':46} {'verdict':9} runs  differences (Tenure vs etcd, in the closest runs)"]
    lines += [runner.describe(cell) for cell in cells]
    lines += ["", ", ".join(f"{n} {it}" for it, n in collections.Counter(marks.values()).items())]
    excepted = [name for name in marks if marks[name] == "exception"]
    lines += [f"exception {name}: {verdict.exception_for(name)}" for name in excepted]
    table = "\n".join(lines) + "\n"
    print(table, end="")
    (directory / "fault-map.txt").write_text(table)
    (directory / "fault-map.svg").write_text(picture.draw(marks))
    return verdict.violations(marks, is_whole_map=cells == CELLS)


def main():
    arguments = parse_arguments()
    cells = select(arguments.patterns)
    if arguments.list:
        print("\n".join(cell.name for cell in cells))
        return 0
    if os.geteuid() != 0:
        return "the fault map needs root"
    # The members would read flags from these variables, and the map is about the defaults.
    for name in [it for it in os.environ if it.startswith(("ETCD_", "TENURE_"))]:
        del os.environ[name]
    # The workers inherit these handlers, so that they stop their processes too.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _: sys.exit(128 + number))

    began = time.monotonic()
    records = earlier_records(arguments)
    arguments.output.mkdir(parents=True, exist_ok=True)
    with open(arguments.output / "results.jsonl", "w") as results_file:
        runner = Runner(arguments, records, results_file)
        runner.run(cells)
    if arguments.system:
        print("\n".join(runner.describe(cell) for cell in cells))
        violations = [f"{cell.name}: failed" for cell in cells if runner.has_failed(cell)]
    else:
        violations = report(runner, cells, arguments.output)
    print(f"{(time.monotonic() - began) / 60:.1f} minutes; the results are in {arguments.output}")
    return "\n".join(["FAILED:", *violations]) if violations else 0


if __name__ == "__main__":
    sys.exit(main())
