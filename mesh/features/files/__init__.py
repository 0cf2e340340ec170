"""
Files outside the log: attachments, attempt logs and git bundles.

Every member stores the log, so a large file in it would fill every disk. The log has a small record
of each file (`mesh.worknode.outputs.files`). The bytes are in the blob store of a few nodes
(`mesh.storage.blobs`). Other nodes fetch the bytes on demand, and verify them against the record's
hash.

Attaching and reading:

- `storage` has one node's blob store, with its index and its quota.
- `attach` enforces the size limit, and stores the bytes before it signs the record.
- `handlers` lists, reads, pins and deletes files, and sets the retention period.
- `views` finds a file by id, path or hash, and builds its JSON document.
- `fetch` obtains a verified local copy, from a peer if necessary.
- `save` writes files to local paths, and replaces an existing file only on request.

Copies:

- `replication` fetches the files that have too few copies, and removes surplus and expired copies.
- `retention` decides when a file expires.
- `reach` finds the files that only this machine has, or that no running machine has.
- `packs` lets several files share one entry or one transfer.

The logs of attempts:

- `log_publisher` attaches finished logs, so that they outlive this node.
- `log_reader` reads a log from any node, also before it has been attached.
- `transcript` turns a coding agent's JSON events into messages and tool calls.
"""
