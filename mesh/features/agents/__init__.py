"""
Agents: who is calling, what it may do, and what it has claimed.

A caller is identified by its node and its session, the name under which it acts there. `registry`
gives each session an agent item in the tree, `authority` reports what its grants allow, and
`claim_views` and `attempts` show its claims and results. Most other features build on these.
"""
