"""
The replica: one node's copy of the mesh, as a state machine without I/O.

Entries from peers pass through `admission`, which verifies them and buffers those that arrive
early. Local writes pass through `write`, which authorizes, batches and signs them. Both end in
`state`, which stores entries, validates them against the ledger of grants, and folds them into the
materialized tree. A revocation or fork can change an entry's validity later; the affected items are
then rebuilt from the log.

An entry's *number*, `n` in the code, is the position at which this replica stored it; its *seq* is
its position in its lane. `serving` is the read side that gossip uses. `authority` revokes and
adopts, `bootstrap` transfers state to a new member, and `repair` keeps a restored home from forking
its own log. `replica.Replica` ties them together.
"""
