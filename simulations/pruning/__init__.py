"""
The scenario `pruning`: hosts that prune while they work, beside a replica that never does.

`pruners` stands in for `mesh.node.pruning`, `work` writes, and `members` come and go. The
invariants are in `simulations.checkers.pruning`.
"""
