"""
A task's branch, its change, and the message with which the change lands.

A worktree is temporary, and its worker can be killed at any moment, so a task's branch is what
keeps its work. That branch also has commits that the task did not make. Plans, gates, review and
landing therefore look at its *change*: what it adds to its bases.

- Keeping work: `task_branch` opens and commits the branch, and saves what cannot go on it.
  `conflicts` carries unresolved conflicts to the next attempt. `leftovers` decides which worktrees
  of killed workers are removed.
- The change: `change` measures it. `completeness` finds work that the commit only points to, as in
  a submodule, and `touched_tests` finds the changed tests. `evidence` attaches the patch and the
  check's output to the task.
- The landing commit: `trailers` writes its message and finds the commit again. `commit_body` makes
  the agents' text in that message harmless.
"""
