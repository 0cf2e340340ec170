"""
The backlog: which tasks can be started now, most urgent first, and why the others cannot.

A task is ready when it is pending and unclaimed, its dependencies and subtasks are finished, and no
ancestor blocks it. Tasks are sorted by `urgency`, and a prerequisite is as urgent as the most
urgent task that waits for it. The tasks of tenants are in `tenant_queues` instead, and a task that
waits for a lock is in no order at all.

The backlog is an incremental index over the store: a query re-reads only the items that have
changed. Backoff, expiry and the state of ancestors are evaluated at query time. It keeps no rows
for items that the store has evicted to disk.

A row has the facts of one item (`task`). `merged_tasks` and `step_order` add what a task waits for
in place of a duplicate, or of a skipped step of an imported plan.

`backlog` keeps the rows, and tells its indexes of each changed one:

- `links`: dependencies and subtasks.
- `claims`: who holds each task. `slots` counts those claims against their limits.
- `containers`: swarms and tenants. `settings` finds those with a budget, a gate or hosts.
- `triggers`: schedules, and which of their tasks has the turn.
- `order`: the free tasks by urgency. `lock_lines` takes out those that wait for `locks`.
- `endings`: what is left of an ended task.

Two queries read them all: `search` yields the ready tasks, and `waits` says why one is not ready.
`chains` lets the subtasks of a goal swap their places in a search.
"""
