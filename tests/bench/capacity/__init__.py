"""The capacity benchmark: `python -m tests.bench.capacity --help`."""
