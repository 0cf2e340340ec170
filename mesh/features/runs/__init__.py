"""
The node's side of runs, the same for `mesh work` and the SDK's loops.

A worker must learn quickly that there is a task for it, or that a run must stop, and it can die at
any time. If every job polled, the node's load would grow with the number of jobs. So jobs wait in
the node, which wakes only those that a change concerns, and cleans up after a worker that has died.
The worker's own rules are in `mesh.runs`.

A run, from start to end:

- `worker_queue` holds idle jobs until each has a claim. `first_claims` says when they look.
- `empty_subtrees` lets those sleep whose subtree has no task.
- `groups` names each task's group, and leaves out the groups that a worker has paused.
- `due_schedules` keeps a job with `until_empty` from ending while a schedule is about to fire.
- `running_tasks` watches the claims, and keeps a task from running twice at once on this machine.
- `outliving_runs` tells the mesh which runs go on here although their claims have ended.
- `claim_status` tells `mesh work` whether a claim still holds.
- `run_stops` decides whether a run must stop although its claim holds: for the brake, or a hard
  budget.
- `metering` takes the readings of what a run spends, gossips them, and decides when to log them.
  `budget_rounds` says which hard budgets it reads.
- `agents_tasks` counts the tasks that a coding agent creates, against the limits on runaways.
- `attempt_end` records the outcome and the job's next claim in one entry.
- `claim_reaper` submits a dead worker's saved results, and ends its claims. `own_claims` indexes
  the claims that the reaper may have to end.

`loops` offers all this to a Python session, which holds many tasks. `steps` loads and stores the
steps of that session's runs. `waiting` suspends a task until a time or a message, and `messages`
adds those messages. `lingering` serves a `receive` whose run goes on. `restarts` lets a task go on
in a new part. `graces` keeps a stopping node up while such a session finishes its tasks. `once`
grants the call of a step that runs at most once, `unreached_calls` finds the calls that such a step
may replace, and `once_questions` checks a person's yes to another call.

Each node publishes its workers in its profile. From the profiles, `takers` tells whether any worker
would take a ready task, by the rules of `remote_eligibility` for other machines. `paused_workers`
lists the workers that are paused or slowed.
`own_workers` reads the status of this machine's workers, and finds the frozen ones.
`published_workers` is what other machines learn of that, and `worker_list` lists them all.
`home_regions` uses that list to leave a task to an idle worker of the task's region, and
`absent_shares` leaves one to a machine that has just gone out of reach.

`referred_tasks` decides for restricted members what they cannot see, and `renewals` stops their
runs without such a decision.

For metrics, `run_times` has the durations of runs and steps, and `swarm_labels` names their swarms.
"""
