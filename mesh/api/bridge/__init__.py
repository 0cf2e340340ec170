"""
The bridge to Claude Flow, an agent orchestrator, so that both systems share one task list.

Neither system knows the other's claims, so a task that both offered could be done twice. The bridge
therefore lets a task be claimed in at most one of the two systems at a time. It withdraws a task
from one side before it offers the task on the other.

`rows` reads Claude Flow's tasks. `stores` updates a task there only if its state is as expected,
and `locking` locks a JSON store as Claude Flow's own tools do. `sharing` divides the unclaimed
tasks between the systems. `bridge` is the loop that moves the tasks and passes their results on.
"""
