"""
Access control: roles, grants, revocation and the audit trail.

A member's permissions come from a chain of signed grants that starts at the founder. Revoking a
grant sets a cutoff in the logs that depend on it: later entries stay stored but become invalid,
unless a member higher in the chain adopts them.

Because invalid entries are kept, `history` and `audit` can read the log and show every write, the
grant that it used and why it was rejected.
"""
