"""
The rules by which a later run knows a call again, and gets what an earlier run has stored for it.

A handler starts again from its first line after each retry, question or wait. Its calls have no
identity of their own, so they are matched with the stored steps by name, number and arguments.
`mesh.api.sdk.steps.steps` applies these rules to each call.

Matching a call:

- `scopes` decides by which name and number a later run knows a step again.
- `line` holds what earlier runs have stored, and what this run adds.
- `digests` tells whether two calls are for the same thing, and `contents` does so for large values.
- `branches` tells whether two concurrent calls could swap places.
- `matching` numbers the calls of parallel branches by their arguments.
- `checks` decides what happens if calls could get each other's results.
- `coverage` decides what happens if a run departs from the stored steps.

Answering it:

- `returns` finds the converter for the declared type of a result.
- `catches` decides which errors later runs get again.
- `patches` decides whether a task is past a call of `task.patched`.
- `receipts` decides which messages count as taken, after a `receive` was cancelled.
- `order` makes parallel steps end in their stored order.
- `traffic` keeps a question, which ends the run, from cutting off a step that is under way.
"""
