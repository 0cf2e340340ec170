"""
Read-only views of the tree: lists, search, the board, reports, SQL and export.

Queries read the local replica and never contact peers. Those that visit many items yield to
other tasks at intervals, so that a large listing does not stall the node. `saved_views` stores
named queries as items, which makes them available to every member.
"""
