"""
Stored entries and the state materialized from them.

An entry can become invalid long after it was applied, and a long log neither fits in memory nor
replays quickly. So any item can be rebuilt from the log, and a start reads a snapshot.

`entry_store` keeps three things consistent: the entry table (`entry_index`), the ledger that
decides which entries are valid, and the fold (`fold`), which applies valid operations to the store
of items. The result depends only on the set of entries, not on their arrival order.

An entry is *required* if every replica must store it. It is not if its author has no valid grant,
if it is on a losing branch of a fork, or if it follows the end of its lane.

- Applying an entry: `authorize` decides whether the grant covers each operation, by the origins
  that required entries state (`required`), and `run_writes` what a runner may write. `rejections`
  explains a refusal. `dots` translates the entry's dots into local ones, `fast_path` applies
  register writes in bulk, and `event_drafts` collects the changes for subscribers.
- Encryption: `keychain` has this node's keys, and `former_keys` those of a replaced node key.
  `late_keys` parks the entries that they do not open, and `origin_paths` finds an item's key.
  `texts` finds a redacted secret in boxes, and `pruned_notes` opens a manifest's sums.
- Order: `causality` decides whether an author had seen an entry, and `witnesses` which heads a new
  entry may omit. `arrivals` records when late entries reached the keeper.
- Snapshots: `eviction` moves finished tasks, files and results to disk. `snapshot` stores the
  state, and `snapshot_index` the entry table and the ledger. Older pages of the table
  (`index_page`) stay on disk until they are needed (`paged_index`).
- Start-up: `load` rebuilds everything from a snapshot and the entries after it. `compare` verifies
  the result against a full replay.
- `orphans` finds the work that an archiving has hidden without having seen it.
- `parked_runs` finds the claims and results among the entries that are too far ahead to apply.
- `open_claims` tracks this node's claims, so that a lost one is released and cannot become valid
  again.
"""
