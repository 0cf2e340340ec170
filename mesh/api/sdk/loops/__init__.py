"""
Taking tasks, for `serve` and for `m.work()`.

- `loop` takes tasks for both, and slows or pauses as the pacer decides.
- `loop_status` tells the node of a loop's jobs and running steps, and that it is not frozen.
- `node_waits` repeats a loop's calls while its node cannot write.
- `queues` waits for tasks in the node, or polls where that is not possible.
- `endings` lets a result travel with the request for the next task.
- `claims` watches a session's claims, and tells their runs of any news.
"""
