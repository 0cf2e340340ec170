"""
Twin tests: the same work with and without one feature must get the same answers from the mesh.

- `features` has each feature, with its table of what may differ. A new feature goes there.
- `twin` does the work on one node, in virtual time.
- `readings` asks every reading operation, and collects the events, the metrics and the verdict.
- `effects` tries every writing operation, and notes what becomes of its task.
- `answers` makes the answers of two meshes comparable, and finds their differences.
- `test_families` has twins of another kind: one program, with and without children.
- `test_restricted` has the twins of a member with the whole mesh, and one with only a subtree.
"""
