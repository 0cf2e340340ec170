"""
Applications with many kinds of task: `mesh.App`, `mesh.Handler` and `mesh.step`.

This is a thin layer. A declared task is an ordinary task that names its handler, and a declared
step is an ordinary `task.step`. So retries, budgets, reports and replays need no case for either.
`mesh.worknode.items.declared` has the stored form.

- `application` has `App`, which owns a swarm and serves its handlers in one loop.
- `handlers` has `Handler`, whose calls are typed for each kind of caller.
- `options` has what a declaration and a call may set.
- `submissions` creates a handler's tasks, for a session or as a step of a task.
- `invocations` calls a handler's functions for a claimed task.
- `declared_steps` has `mesh.step`.
"""
