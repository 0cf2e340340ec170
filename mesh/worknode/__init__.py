"""
The materialized tree: what a replica's valid operations amount to, and how it is read.

Everything in a mesh is an item (`Worknode`): a project, a task, an agent. `store` keeps one
`record` per item, with a *cell* for each field, keyed by (namespace, name, CRDT type). Applying
operations needs no schema, so a node stores and replicates kinds that it does not know. Schemas
(`kinds`, `schema`) matter only at the edges: `compose` turns user input into writes, and `view`
turns cells into an item's JSON document, its *view*.

A task's claims and results are not cells. `task_state` replays them in a total order, `delivery`
and `stage` derive where the task is, and `backlog` indexes what can be started. Snapshots store
records in *pages*, and finished tasks are *evicted* to pages on disk (`finished_tasks`).

Nothing here does I/O or reads a clock.
"""
