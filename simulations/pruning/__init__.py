"""
The scenario `pruning`: hosts that prune while they work, beside a replica that never does.

`pruners` stands in for `mesh.node.pruning`, `work` writes, `members` come and go, and `pruned_history`
remembers what was pruned. The invariants are in `simulations.checkers.pruning`.
"""
