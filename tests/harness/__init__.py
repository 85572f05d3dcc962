"""Processes, clusters and programs for the scenarios and the benchmarks.

Only `plugin` depends on pytest, so that a benchmark can be an ordinary program.
"""
