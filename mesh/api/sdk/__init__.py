"""
The Python SDK, with the same methods for an embedded node, a node's socket and a SQLite file.

`connect` returns a session, which acts as one agent. Its methods (`verbs`) wrap the operations of
the command line. `work` adds the claim loop, in which each task is a `with` block whose outcome
completes or fails it. `serving` runs that loop for many jobs, and both take their tasks from
`queues`. `mapping` and `results` are the submitter's side, `values` converts what passes between
them, and `events` is a resumable event stream. `blocking` offers the same API without `await`.
"""
