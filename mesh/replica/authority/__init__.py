"""
Authority operations: revoke grants, adopt orphaned writes and rotate keys.

A revocation names the last valid entry of each affected lane, so validity never depends on
timestamps or arrival order. Honest work beyond that cutoff can be adopted by a member higher in the
grant chain. If the founder's key is lost, the recovery key replaces it.
"""
