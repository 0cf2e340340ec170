"""
Reading what a task emits: the files of its runs in order, corrected by its line of steps.

Tokens are too many for the signed log. So a run appends them to a file on its own machine, from
which a node with a reader fetches them (`mesh.node.live_output`). But a run may die, or lose to
another, and a reader must still end with exactly what the task has stored.

**An item stands only if its step is in the task's line.** A stored step has a *mark* for this
(`mesh.core.emitted`). From the marks, any node can tell which items are void, and gives a *reset*
for them. It can also tell which items it lacks, and gives a *gap* with the step's result. Neither
needs the machine of the run.

- `cursor` is a reader's whole state, so a reader can go on at any node.
- `plan` has what the replica says about the runs of one part.
- `reader` moves a cursor through those runs, and `output` is the operation.
"""
