"""The benchmarks, and the code that they share. See README.md."""
