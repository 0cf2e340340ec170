"""
Recovery of restored, damaged and re-keyed homes.

A home that is older than its peers' copies of its log must not write: its next entry would reuse a
sequence number and fork the log. `rebuild` creates a safe home from whatever is readable, and
`recovery` blocks writes until the node's own entries have come back from its peers. Own entries
that may conflict with the peers' copy are *set aside* meanwhile, and appended again afterwards.
`original` keeps a restored home from writing while the home that was backed up still does.

If the key cannot continue, `rekey` moves the home to a new key and `reissue` signs the *stranded*
entries again under it: those of the old key that peers lack or reject. `startup_rows` and
`rekeyed_rows` keep buffered writes, stored as *rows*, from being applied twice in either case.
*Start-up rows* are those left by the node's last run. After a restore, that run may have sealed
them already.

`undone` writes again what a revocation has undone, if another grant of this node covers it.

In a pruned mesh, `kept_entries` decides what a repair keeps of the pruning. `settled` tells the
set-aside entries that were pruned, and must not be repeated, from those that the mesh never had.
"""
