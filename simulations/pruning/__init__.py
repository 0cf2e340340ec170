"""
The scenario `pruning`: hosts that prune while they work, beside a replica that never does.

A pruning removes data permanently, while members may be offline and still writing to it. A replica
that keeps everything shows whether a pruning has lost something that should have stayed.

`pruners` stands in for `mesh.node.pruning`, and lets faults fall inside a rewrite. `work` writes
tasks that end soon, and changes them later. `members` decides which hosts go offline, are copied or
are revoked. The invariants are in `simulations.checkers.pruning`.
"""
