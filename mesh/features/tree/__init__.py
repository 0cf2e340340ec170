"""
The tree: creating, showing, updating, moving and archiving items, and defining kinds.

Handlers here resolve names and turn arguments into writes with `mesh.worknode.compose`. They
contain no task rules: the guards of `Context.submit` apply those to whatever is written.
"""
