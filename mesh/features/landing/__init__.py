"""
The replicated side of landing: the merge queue, pull requests and reverts.

A task's commit may be made on one machine and merged on another, while a person cancels the task on
a third. So each of them records its part on the task. A worker records the target branch (`_land`)
and its commits (`_change`). Once approved, the delivery stays in the stage `landing` until a lander
records the merge (`_landed`) or sends the delivery back. The lander itself is in
`mesh.worker.landing`, and the git commands are in `mesh.worker.git`.

A task's commits:

- `records` parses those registers. Any member can write them, so it validates them before they
  reach a command line.
- `link` links a project to its repository.
- `changes` finds what a task's worktree starts from, and records the task's commits.
- `diff` shows a change and its check on any node, from attached files.

The merge queue:

- `queue` lists the deliveries, and lets a lander claim, accept or reject one.
- `queue_index` keeps the deliveries in order, and `queue_watch` tells a lander of changes.
- `presence` knows which landers and writers are running on each machine.
- `waits` says why a delivery has not landed yet.
- `marked_tasks` finds the few open tasks that have a certain field.

Before a push:

- `delivered` gives a lander a change's bases and stack, and checks its files against the plans.
- `failed_checks` keeps the first commit that failed the check, to reveal skips added since.
- `credits` collects what the landing's commit says about its task.
- `catch_up` waits for the peers' writes, so that the lander hears of a cancellation in time.
- `stops` decides whether a delivery may still be pushed, and records holds.
- `receipts` stores what the lander has checked, and decides whether a landing counts as checked.

The target:

- `target_state` decides whether the target fails its check, or one machine is at fault.
- `repair` creates and cancels the repair task of a failing target.
- `changed_checks` lists the landings that fail the old check, until a person responds.
- `approvals` tells a worker which landings a person has approved.
- `last_landing` tells a new clone that a missing branch has existed.

Corrections and reverts:

- `telling` has `mesh tell`, and says what will come of a message to a task.
- `corrections` decides whether delivered work has missed a correction.
- `left_out` records what people gave a task, in git or on a forge, that has not landed with it.
- `reverts` has `mesh reopen --revert`, and `revert_records` reads what each revert takes back.

With a forge:

- `forge_writer` chooses the one process that writes to the forge.
- `pull_requests` defines what a task records of its pull request and its issue.
- `pull_request_steps` has the operations by which the writer follows pull requests.
- `pull_request_stacks` decides a task's place in a stack.
- `issues` creates or reopens the task of a labelled issue.

Without a git server (`--via mesh`):

- `role` records which node writes a branch, and what that node has published.
- `succession` decides who may take that role.
- `unpublished` records that the lander's local branch needs a person's merge.
- `old_bundles` deletes the git bundles that nothing needs any more.
"""
