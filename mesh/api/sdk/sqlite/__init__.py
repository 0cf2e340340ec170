"""
The SQLite backend: the SDK's task methods on a single file, without a node.

A program on one machine should be able to start without keys or a background process. Each
operation here is one transaction and returns the same documents as a node would, so the program
runs unchanged after the file has moved into a mesh. Some methods, such as `task.step` and
`task.spend`, need a node.

- `session` performs a session's calls on the file, and polls for events.
- `schema` has the tables and the transactions. Anyone who can write the file can do everything.
- `worknodes` creates, updates and lists items.
- `eligibility` decides which tasks are ready, and to whom they are offered.
- `work` claims and finishes tasks, and releases the claims of dead processes.
- `values` has the inputs and results of tasks.
- `views` converts rows to the documents of a node.
- `migrate` exports the file for a mesh, after which the file accepts no more writes.
"""
