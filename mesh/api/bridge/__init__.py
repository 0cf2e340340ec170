"""
The bridge to Claude Flow, an agent orchestrator, so that both systems share one task list.

Each task is done by one agent, because it can be claimed in at most one of the two systems at a
time. `rows` reads Claude Flow's task files, `stores` updates them, `sharing` divides the unclaimed
tasks between the systems, and `bridge` moves them.
"""
