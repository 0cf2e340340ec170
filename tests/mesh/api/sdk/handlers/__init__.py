"""
Generated handlers, run on the real SDK and real nodes, and interrupted.

`draw` chooses a handler's shape and its interruptions, `agent` is the handler, `trial` runs many of
them, and `judge` reads their ledgers. Nothing is judged by what the mesh has recorded, apart from a
task's end and its flags.
"""
