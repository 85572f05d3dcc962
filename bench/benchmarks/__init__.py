"""Each module here is a subcommand of `bench/run`.

Its docstring is the help text, `add_arguments(parser)` declares its options, and `main(options)`
measures and prints a report.
"""
