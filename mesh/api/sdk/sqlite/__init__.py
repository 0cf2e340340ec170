"""Tasks in one SQLite file: the interface of the mesh without a node, as a small start."""
