"""
The lander: it carries out the decisions of `mesh.worker.queue` with the plumbing of `git`.

Deliveries that pass the check alone can fail together, so a lander checks each one merged with the
target. Several landers may do that at once, and any of them may die.

The target branch is the record of what has landed. Each landing is one commit with a `Mesh-Task`
trailer, pushed without force, and a lander looks for that trailer before it merges. A crash, a lost
push race and a duplicate attempt are therefore all handled by looking again.

The loop:

- `settings` builds the parts, and `job` is the loop of `mesh land` and `mesh work --land`.
- `lander` gives out turns at the deliveries. `watch` is its view of the node, and `waits` tells the
  node why a delivery waits.

One turn:

- `turn_runner` carries out the steps.
- `vetting` decides what may be merged, and replays a change whose base has left the target.
- `protection` holds a delivery for a person.
- `merge` merges and checks. It remembers recent checks, to tell a changed environment from a broken
  target. `predictions` shares predicted merges between turns.
- `target` runs the check on the target alone.
- `route` defines where a checked merge goes, and `push` is the route straight to the target.

Changes that could weaken the check:

- `old_tests` checks the new code with the old tests and the old check.
- `check_files` finds the changed files that define the check, and `check_definition` the edits to
  undo. `manifests` tells a package's dependencies from its settings for the check.
- `skips` finds the lines that skip a test or suppress a finding.
- `other_checks` warns if the lander's check is not the expected one.

Before and after the queue:

- `early_check` checks work before it is delivered, and `reverter` delivers reverts.
- `publishing` publishes the commits that their attempts could not.
- `left_out` flags commits that did not land with their task, and `sweeper` deletes the branches of
  landed tasks.
- `role` has the housekeeping of the one machine that lands with `--via mesh`.
"""
