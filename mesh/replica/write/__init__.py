"""
Local writes: validate, apply, batch and sign.

A signed entry cannot be taken back, and each one costs a signature and space on every member. So a
write is checked before it is signed, and consecutive writes share an entry.

`plan` turns a request's writes into operations, and `session_grants` finds a grant that covers
them. `writer` applies them to the open `group`, so that the next write sees them, and seals the
group into one signed entry at the end of the batch. Everything that can fail happens before the
first change, so a request is atomic. `task_ops` decides whether a session may claim, release or
finish a task, and `grants` builds the grants of sessions and tickets. `borders` refuses the moves
that would change what a restricted member should read.

Buffered writes take a cheaper path: they are stored as *rows* (`pending`), each in a *slot*,
coalesced, and sealed later.

In an encrypted mesh, `boxing` chooses the key of each operation, `sharing` gives keys to members,
and `restricting` keeps READ out of a restricted grant.

`genesis` makes the first records of a home. `stubs` creates a pruned item again when a late write
names it, and `stub_runs` adds what the task's runs need in order to report and deliver.
"""
