"""
The tree: creating, showing, updating, moving and archiving items, and defining kinds.

Projects, tasks and the user's own kinds are all items, so one set of commands edits them all. Those
commands must not become a way around gates and plans. Handlers here resolve names and turn
arguments into writes with `mesh.worknode.items.compose`, and the guards of `Context.submit` apply
the task rules to whatever is written.

- `handlers` has the commands `create`, `show`, `update`, `comment`, `move` and `archive`, and
  refuses dependency cycles.
- `batch` validates the tasks and dependencies of `mesh batch` as a whole, and writes them at once.
  `plan_keys` refuses the keys with which such a plan would lose its structure.
- `made_items` notes on a task what its run has created under a key.
- `kinds` lists and defines kinds.
- `redact` hides a secret that was written to an item by mistake.
- `task_history` collects a task's attempts, questions, usage and budgets, for `mesh show`.
- `work_log` derives a task's work log.
"""
