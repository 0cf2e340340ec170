"""
The Python SDK, with the same methods for an embedded node, a node's socket and a SQLite file.

`connect` returns a `session`, which acts as one agent. Its methods (`verbs`) wrap the operations of
the command line, and `blocking` offers them without `await`. Its parts call through a `link`.

The worker's side: a `loop` takes tasks from the `queues`, and pauses if it is broken. Each task of
`work` has a `run`, which `claims` tells of news, and which ends by the rules of `mesh.runs`.
`steps` stores what a run has finished, and `serving` calls a handler for many tasks at once.

The submitter's side is `mapping` and `results`. `values` converts what passes between the two,
`trace` writes and reads logs, and `events` is a resumable event stream.
"""
