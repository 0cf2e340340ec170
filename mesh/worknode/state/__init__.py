"""
The store: a record for each item, which is a function of the valid operations.

- `store`: applying operations, to one `record` per item.
- `task_state`: which of several claims wins, and which result counts.
- `origins`: where each item was created, which decides the grants that cover it.
- `statehash`: the hash by which two replicas compare their states.

Memory and speed in a large tree:

- `record_cache`: which records are objects, and which are packed into bytes.
- `pages` and `page_store`: the batches of records in a snapshot, and the pages that stay on disk.
- `finished_tasks` and `origin_index`: finding *evicted* records, and origins, in those pages.
- `siblings` and `families`: the cached order of a parent's children, and those that are not tasks.
- `routine`: the plain items of a batch, which need few rules and concern few services.
- `inheritance`: the cached ancestors of a parent, and the rules that its children inherit.
- `change_feed`: how a cache learns which items have changed, or that the store was replaced.
"""
