"""A replica's CPU time per task: `python -m tests.bench.replica_cost --help`."""
