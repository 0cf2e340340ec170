"""
The search index: one SQLite row per item, for the queries that span finished tasks.

Finished tasks are not kept in memory, and reading one from the store takes half a millisecond.
Search, listings, reports and metrics therefore read `index.db`, which is derived from the replica
and can be deleted whenever the node is stopped.

`items` extracts the row of an item, and `tables` stores it. `spent` stores the runs that budgets
and rates count. `service` queues the items that change, and indexes them in the background or
before a query. `checkpoint` determines what has changed while the index was closed, and `purge`
takes out what is redacted or pruned. `subtrees` and `text` contain the queries. `tallies` keeps
sums over the finished tasks of batches, and `usage_sums` the usage of large subtrees. `check` looks
for damage.
"""
