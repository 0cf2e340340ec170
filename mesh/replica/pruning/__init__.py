"""
Pruning: a replica replaces its log with the entries that the keeper's manifest lists.

The keeper fixes the floors and what goes (`choice`), and derives the manifest (`compose`). Every
member builds a new database from the manifest and its later entries (`rewrite`), and asks a peer
for what it lacks (`exchange`). Late writes to pruned items get `write.stubs`.

The long work is done by generators, between whose steps the replica may change. See
docs/development/how-pruning-works.md.
"""
