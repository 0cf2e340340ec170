"""
Event streams and filters.

A program that reacts to changes should neither poll nor miss what happened while it was away.
Events are therefore derived from log entries as they are applied, and a subscriber resumes from a
cursor.

`watch` filters the events and streams them to a subscriber, in the JSON that `documents` defines.
`emit` records a custom event as an item, so that it replicates, and also lets an agent register
itself. A membrane (`membranes`) filters and renames the events that leave a subtree, and restricts
those that may be emitted into it.
"""
