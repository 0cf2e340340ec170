"""
Context for coding agents: `prime`, task briefs and hooks.

An agent starts each session with no memory. `prime` collects what it needs from the replica, and
`briefing` renders that within a token budget. `hooks` decides what to tell the agent at each point
in its session, and `hook_formats` translates between those points and each agent's own events and
JSON.
"""
