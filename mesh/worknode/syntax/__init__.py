"""
How values are written and compared. None of this reads the store.

- `text`: ids, instants, durations and decimals. `dates` has dates as people type them.
- `fuzzy_match`: choices and priorities as people type them.
- `text_versions`: how concurrent edits of a long text merge.
- `error_fingerprint`: whether two messages describe the same error.
- `redaction`: hiding a secret in every view.
- `bookkeeping`: the hidden fields that events leave out.
"""
