"""
Pruning: a replica replaces its log with the entries that the keeper's manifest lists.

A log only grows, and its entries depend on each other, so members cannot each delete what they like
and still agree. One node, the keeper, chooses what goes, and signs a manifest of what stays. Every
member builds a new database from that manifest and its own later entries.

- What goes: `policy` selects the items that are old enough (`expiry`) and that no staying item
  needs (`ties`). `choice` has the floors, and the limits that the log sets. `departed` finds the
  expired ephemeral members whose grants and lanes go too.
- The manifest: `compose` derives it. `blanking` removes operations from the entries that stay, and
  `erasing` removes redacted text. `sightings` records which gates each author had seen.
  `encrypting` puts plain bodies and the notes of an encrypted mesh into boxes.
- Following a pruning: `exchange` gets the order and missing entries from a peer, and `rewrite`
  builds the database. `safeguards` refuses a database that would lose work. `differences`
  tells the search index which of its rows to drop.
- Late writes: the pruned items that they name get stubs (`mesh.replica.write.stubs`). `set_aside`
  does the same for the entries that a repair will write again.

The long work is done by generators, between whose steps the replica may change. See
docs/development/how-pruning-works.md.
"""
