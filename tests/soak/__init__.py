"""
The soak: a service with all features together, under random faults.

It runs on real processes, or in virtual time.

Users, handlers and faults write what they do and see into one ledger. The checkers read only that
ledger, so they judge the mesh from outside.

| Job | Modules |
| --- | --- |
| The ledger | `ledger` writes it, and `history` pairs up its runs and faults |
| The workload | `workload` has the users, `handlers` their tasks, and `service` what both use |
| The lab | `lab` says what the faults need of the hosts |
| Real processes | `process_lab`, `network` and `process_host`, with `program` and `command` |
| Virtual time | `virtual_lab` |
| The faults | `faults` causes them, and `operator` does what the manual then asks of a person |
| The checkers | `checkers`, with the manual's sentences in `allowances`; `report` prints them |
| A run | `run` has its phases, and `observing` copies the mesh's state into the ledger |

The ledger, the workload and the checkers know of no process and no namespace.
"""
