"""
What the soak and the search share: one handler, one ledger, and one set of checkers.

Users, handlers and faults write what they do and see into the ledger. The checkers read only that
ledger, so they judge the mesh from outside.

| Job | Modules |
| --- | --- |
| The handler | `programs` runs the little program that is each task's input |
| What it pays for | `provider` answers or refuses its requests |
| The ledger | `ledger` writes it, and `history` pairs up its runs and faults |
| The checkers | `checkers`, with the guarantees' exceptions in `allowances` |

Nothing here knows of a process or a namespace.
"""
