"""
The materialized tree: what a replica's valid operations amount to, and how it is read.

Everything in a mesh is a tree item (`Worknode`): a project, a task, an agent. `store` keeps one
`record` per item, with a cell for each field. Applying operations needs no schema, so a node
stores and replicates kinds that it does not know. Schemas (`kinds`, `schema`) matter only at the
edges: `compose` turns user input into writes, and `view` turns cells into JSON.

A task's claims and results are not cells. `task_state` replays them in a total order, `delivery`
and `stage` derive where the task is, and `backlog` indexes what can be started.

Nothing here does I/O or reads a clock.
"""
