"""
Stored entries and the state materialized from them.

`entry_store` keeps three things consistent: the entry table (`entry_index`), the ledger that
decides which entries are valid, and the fold (`fold`), which applies valid operations to the store
of items. The result depends only on the set of entries, not on their arrival order.

An entry is *required* if every replica must store it. It is not if its author has no valid grant,
if it is on a losing branch of a fork, or if it follows the end of its lane.

`load` rebuilds all three at start-up from a `snapshot` and the entries after it. Older parts of the
entry table stay on disk until they are needed (`paged_index`).
"""
