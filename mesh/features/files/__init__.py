"""
Files outside the log: attachments, attempt logs and git bundles.

The log has a small record of each file (`mesh.worknode.files`). The bytes are in the blob store of
a few nodes (`mesh.storage.blobs`).
"""
