"""
What a run leaves for the next run of its task.

- `steps`: stored steps, and the line that a run continues. `rewinds` copies a line into a new era.
- `patches`: which steps have bypassed a `task.patched`.
- `mailbox` and `suspension`: the messages of `m.send`, and what a task's handler waits for.
- `task_messages`: the messages of `mesh tell` for a task.
- `parts` and `part_mailboxes`: the subtasks in which a task goes on after `task.restart`, and their
  messages.
- `made_tasks`: the items that a task's runs have created, and will look for again.
- `outliving`: the runs that outlive their claims.
- `pruned`: what is still known of pruned items, and their stubs.
"""
