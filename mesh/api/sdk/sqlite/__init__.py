"""
The SQLite backend: the SDK's task methods on a single file, without a node.

It is a small way to start on one machine. Each operation is one transaction and returns the same
documents as a node would, so a program runs unchanged after `migrate` has moved the file into a
mesh.
"""
