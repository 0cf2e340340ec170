"""
Agents: who is calling, what it may do, and what it has claimed.

A caller is identified by its node and its session. `registry` gives each session an agent item,
`authority` reports what its grants allow, and `claim_views` and `attempts` show its claims and
results. Most other features build on these.
"""
