"""
Authority operations: revoke grants, adopt orphaned writes and rotate keys.

A member can lose its rights while it is offline and still writing, and all replicas must agree on
which of its entries remain valid.

A revocation names the last valid entry of each affected lane, so validity never depends on
timestamps or arrival order. Honest work beyond that cutoff can be adopted by a member higher in the
grant chain. If the founder's key is lost, the recovery key replaces it.

`requests` dispatches each request. `revoke` chooses the cutoff and finds the entries that become
invalid, and `cutting` prepares the entries that carry the revocation out. `adopt` decides what this
node may make valid again, and `rotate` takes over with the recovery key. `reusable` records
reusable tickets, and decides who may exchange one for an ordinary ticket.
"""
