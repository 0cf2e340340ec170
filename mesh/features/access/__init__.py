"""
Access control: roles, grants, revocation and the audit trail.

No server decides who may write, and a member may go on writing before it hears of its revocation.
So every replica judges each entry by the same rule. A member's permissions come from a chain of
signed grants that starts at the founder. Revoking a grant sets a cutoff in the logs that depend on
it: later entries stay stored but become invalid, unless a member higher in the chain adopts them.

Permissions:

- `roles` defines roles, grants them to members, and restricts an agent to one.
- `reading` says what a member reads, and whether that can be restricted to a subtree.
- `revocation` has `mesh revoke` and `mesh adopt`, and reports which entries each affects.
- `removal` finds everyone who has joined through a member, and who stays after a revocation.
- `recovery_code` revokes what a replaced founder has given.
- `rights` tells whether an author has since lost its permission, and which grants expire soon.
- `reusable_tickets` lists those tickets, and revokes the machines that a revoked inviter let in.
- `ticket_machines` finds the machines that a reusable ticket has admitted, and their grants.

Because invalid entries are kept, the audit trail can also show why a write was rejected:

- `history` lists the writes to one item, including superseded and invalid ones.
- `audit` lists entries with their authors and the grants that they used.
- `audit_export` writes a file that can be verified without a node.
- `causal_order` tells whether one write came before or after another, or was concurrent with it.
"""
