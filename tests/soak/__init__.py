"""
The soak: a service with all features together, under random faults.

It runs on real processes, or in virtual time.

Its handler, its ledger and most of its checkers are in `tests.judging`.

| Job | Modules |
| --- | --- |
| The workload | `workload` has the users, `handlers` their loops, and `service` what both use |
| The lab | `lab` says what the faults need of the hosts |
| Real processes | `process_lab`, `network` and `process_host`, with `program` and `command` |
| Virtual time | `virtual_lab` |
| The faults | `faults` causes them, and `operator` does what the manual then asks of a person |
| The checkers | `checkers` has those that only the soak needs, and `report` prints all |
| A run | `run` has its phases, and `observing` copies the mesh's state into the ledger |
| The example | `assistant` runs `examples/assistant` under the same faults |

The workload and the checkers know of no process and no namespace.
"""
