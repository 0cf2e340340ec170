"""
The search index: one SQLite row per item, for the queries that span finished tasks.

Finished tasks are not kept in memory, and reading one from the store takes half a millisecond.
Search, listings, reports and metrics therefore read `index.db`, which is derived from the replica
and can be deleted whenever the node is stopped.

- Reading: `service` has `Index`, through which features read, and the background job. `subtrees`
  and `text` contain the queries. `tallies` keeps sums over the finished tasks of batches, and
  `usage_sums` the usage of large subtrees. `waiting` is how a caller waits for a rebuild.
- The file: `connection` opens it, and discards it after an error. `items` extracts the row of an
  item, and `tables` stores it. `spent` stores the runs that budgets and rates count. `check` looks
  for damage.
- Updating: `changes` queues the items that change. `indexer` works off the queue, with
  `row_writer`. `checkpoint` determines what has changed while the index was closed, and `opening`
  queues that, or everything. During a rebuild, `periods` reads the runs of a period first.
- Erasing: `purge` writes a copy without what is redacted or pruned, and `purger` swaps it in.
"""
