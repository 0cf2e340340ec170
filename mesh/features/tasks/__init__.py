"""
The task lifecycle: offering, claiming, finishing and reviewing tasks.

Agents on different machines act on the same tasks, and no server puts their actions in order. So
these packages only decide what to write. Who holds a task is derived from the log by
`mesh.worknode.state.task_state`, and the rest by `mesh.worknode.lifecycle`, the same on every
replica.

Each package imports only from those after it in this list. To follow an ordinary task, read
`claiming` and then `finishing`.

- `managing` has the commands that assign, pause, cancel and reopen tasks, and set dependencies.
- `finishing` records a result or a failure. If the task has gates or must land, the result is only
  a delivery, which is then accepted or rejected.
- `claiming` decides what a caller may start, and writes the claim.
- `goals` has breakdowns, their approval and their judgement, follow-ups, and requests for files.
- `batches` creates tasks from a program's values, and waits for their results.
- `steering` has people's corrections and answers, and the rule of `--trust`.
- `outcomes` stores what a run leaves behind, and limits the further runs that use no attempt.
"""
