"""
Fleets: many whole nodes with the real `join`, `serve` and `map`, in one thread and in virtual time.

`network` replaces TCP, `fleet` runs the machines and keeps the handlers' ledger, and `trials` has
the workloads and faults. `python -m tests.bench.fleet` runs them at any size.

Computing takes no virtual time, so overload is not modelled; `tests.bench.fleet_processes` has it.
"""
