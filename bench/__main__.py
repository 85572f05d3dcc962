"""Runs a benchmark. The report goes to standard output, and the progress to standard error."""

import argparse
import importlib
import pkgutil
import resource
import signal
import sys

from bench import benchmarks


class HelpFormatter(argparse.RawDescriptionHelpFormatter, argparse.ArgumentDefaultsHelpFormatter):
    """Keeps the paragraphs of a docstring, and shows the defaults."""


def parse_arguments():
    parser = argparse.ArgumentParser(prog="bench/run", description=__doc__)
    commands = parser.add_subparsers(title="benchmarks", metavar="NAME [OPTIONS]", required=True)
    for found in pkgutil.iter_modules(benchmarks.__path__):
        module = importlib.import_module(f"{benchmarks.__name__}.{found.name}")
        command = commands.add_parser(
            found.name.replace("_", "-"),
            help=module.__doc__.partition("\n")[0],
            description=module.__doc__,
            formatter_class=HelpFormatter,
        )
        module.add_arguments(command)
        command.set_defaults(main=module.main)
    return parser.parse_args()


def main():
    options = parse_arguments()
    # Some benchmarks open thousands of connections.
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    # A terminated run must also stop its processes.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    options.main(options)


if __name__ == "__main__":
    main()
