"""
What a run leaves behind: its result, its change, or the reason to run again.

A run can end in more ways than success and failure: its worker may die, or a lander may send its
work back. An end that is not the task's fault should use no attempt, but must not repeat for ever.
So such ends are recorded on the task, and counted against a limit for each cause.

Finished work:

- `results` stores a short result inline, and a long one as a document below the task.
- `lost_results` finds the done tasks that have built on a result which was revoked.
- `change` determines the change that `mesh done` checks against plans and delivers.
- `early_result` holds an agent's own `mesh done` until its worker has committed the work.

Other ends:

- `claim_outcomes` tells whether a claim is active or how it ended, and ends a claim whose result is
  unknown.
- `fencing` lets a run below a majority of hosts end only once those have confirmed its claim.
- `reruns` limits the further runs after new subtasks, an interruption or a crash.
- `renewal` decides when a task that waits gets its retries and reruns back.
- `returns` decides whether a lander's return uses an attempt, and lets tasks that conflicted on one
  file take turns.
"""
