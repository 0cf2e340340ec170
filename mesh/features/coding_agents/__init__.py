"""
Context for coding agents: `prime`, task briefs and hooks.

A coding agent starts each new conversation with no memory, and does not notice what changes in the
mesh while it works. So the node derives from its replica what the agent needs to know, and tells
the agent at the start and through the agent's own hooks.

- `prime` collects an agent's claims, the next tasks, decisions and known fixes.
- `briefing` renders those within a token budget, and quotes the text that members wrote.
- `brief` collects what one task needs: its history, its ancestors and its prerequisites.
- `attachments` chooses and orders the attached files that the agent is given.
- `rung_records` adds up how each model of a ladder has done in a project.
- `hooks` decides what to tell the agent at each point in its conversation.
- `hook_formats` translates between those points and each agent's own events and JSON.
"""
