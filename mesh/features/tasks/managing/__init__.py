"""
The commands with which people assign, pause, cancel and reopen tasks.

People change their minds while agents are at work, often on other machines. A command here writes
to the local replica, and takes effect on another machine when the write arrives there. So a pause
or a revocation also reports the work that it does not stop.

- `shortcuts` has the commands `close`, `cancel`, `reopen`, `defer`, `unarchive` and `why`.
- `queue` has the commands `assign`, `handoff`, `redrive` and `wait`. `rewinding` has the options
  `--from` and `--resume` of `redrive`, and `requeueing` requeues one task.
- `cancelled_tasks` lets a task keep its steps when `reopen` or `update` undoes its cancellation.
- `dependencies` adds, removes and waives dependencies, and lists what prerequisites have produced.
- `pause` pauses and resumes a subtree, and reports what `--now` stops and what goes on.
- `descent_limits` lets `resume` raise the limits on generations and descendants.
- `revoked_tasks` lists the open tasks that a revoked member wrote, and pauses them on request.
- `unattended` makes a project unattended, and says what will still wait for someone.
"""
