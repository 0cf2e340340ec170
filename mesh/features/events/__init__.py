"""
Event streams and filters.

Events are derived from log entries as they are applied. `watch` streams them to subscribers, who
resume from a cursor. `emit` records a custom event as an item, so that it replicates. A membrane
(`membranes`) filters and renames the events that leave a subtree, and restricts those that may be
emitted into it.
"""
