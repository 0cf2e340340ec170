"""
The Claude Flow bridge, which lets agents of both systems share one task list.

Each task is done by one agent, because it is available on at most one side at a time. `rows` reads
Claude Flow's stores, `stores` updates them, `sharing` divides the free tasks between the sides, and
`bridge` moves them.
"""
