"""
The task lifecycle: offering, claiming, finishing and reviewing tasks.

`eligibility` decides what a caller may start, and `ready` lists it. `claims` writes the claim, and
`completion` the result. If the task has gates or must land, the result is only a delivery, and
`review` then accepts or rejects it.
`reconciler` writes what needs nobody, such as the completion of a goal.

These modules only decide what to write. Who holds a task is derived from the log by
`mesh.worknode.task_state`, and the rest by `mesh.worknode.lifecycle`, the same on every replica.
"""
