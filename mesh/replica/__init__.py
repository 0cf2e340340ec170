"""
The replica: one node's copy of the mesh, as a state machine without I/O.

Entries arrive in any order, and their authors may lack the right to write them. Replicas that hold
the same entries must still show the same tree.

Entries from peers pass through `admission`, which verifies them and buffers those that arrive
early. Local writes pass through `write`, which authorizes, batches and signs them. Both end in
`state`, which stores entries, validates them against the ledger of grants, and folds them into the
materialized tree. A revocation or fork can change an entry's validity later; the affected items are
then rebuilt from the log.

An entry's *number*, `n` in the code, is the position at which this replica stored it; its *seq* is
its position in its lane. `replica.Replica` ties those three parts together. Around them:

- Peers: `entry_buffer` bounds the entries that arrived early, and `serving` is the read side that
  gossip uses. `bootstrap` transfers the state to a new member.
- Rights: `rights` tells in advance whether a member's grants cover an operation. `enforcement`
  keeps a result in review if it bypassed an enforced gate. `authority` revokes and adopts.
- Members: `transient` tells which are ephemeral or forgotten, so that their absence is expected.
- Recovery: `repair` keeps a restored home from forking its own log. `inquiry` asks the members
  without a link how much of that log they have.
- `pruning` removes old finished work from the log.
"""
