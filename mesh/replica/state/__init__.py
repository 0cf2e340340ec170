"""The entry index, applying entries, and snapshots."""
