"""
Agents: who is calling, what it may do, and what it has claimed.

A caller is a session on a node. `registry` gives each session a Worknode, `authority` says what its
grants allow, and `claim_views` and `attempts` show its claims and results. Most other features
build on these.
"""
