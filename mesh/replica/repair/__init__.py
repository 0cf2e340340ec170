"""
Recovery of restored, damaged and re-keyed homes.

A home that is older than its peers' copies of its log must not write: its next entry would reuse a
sequence number and fork the log. `rebuild` creates a safe home from whatever is readable, and
`recovery` blocks writes until the node's own entries have come back from its peers.

If the key cannot continue, `rekey` moves the home to a new key and `reissue` rewrites the stranded
work under it. `startup_rows` and `rekeyed_rows` keep pending LOCAL writes from being applied twice
in either case.
"""
