"""
Reading single fields and items.

- `reading`: a field's value, including buffered writes.
- `names`: an item's short id and path.
- `unfinished`: walking a subtree without reading evicted records.
"""
