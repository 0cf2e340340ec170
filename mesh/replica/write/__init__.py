"""
Local writes: validate, apply, batch and sign.

`plan` turns a request's writes into operations, and `session_grants` finds a grant that covers
them. `writer` applies them to the open `group`, so that the next write sees them, and seals the
group into one signed entry at the end of the batch. Everything that can fail happens before the
first change, so a request is atomic.

Buffered writes take a cheaper path: they are stored as *rows* (`pending`), each in a *slot*,
coalesced, and sealed later.
"""
