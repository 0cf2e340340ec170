"""
How far the work is.

- `work` counts the tasks that are done, wait for a person, or are unfinished.
- `queues` shows each merge queue and the state of its target.
- `batches` shows each batch's counts, pace, cost and failures.
- `swarm_summary` shows a swarm's workers, queue, errors and run times.
- `tenants` shows one tenant, and why its tasks wait. `tenant_rows` sums up a swarm's tenants.
- `handler_rows` counts an app's open tasks by their handlers.
- `ready_times` says since when a task has been ready.
- `failure_groups` groups a batch's or swarm's failures by cause, and `overdue_runs` finds runs that
  hang.
- `part_views` shows a restarted task with its current part.
- `step_views` lists a task's steps and the children of its maps.
"""
