"""
Imports from other trackers and from lists.

People import the same source again after both the source and the mesh have changed, and sometimes
on two nodes at once. That must neither duplicate tasks nor undo local edits. So an item's id
follows from its key in the source, and an import writes only what the source has changed since the
last one.

Reading a source:

- `file_text` decodes a file, or refuses it.
- `statuses` translates other tools' statuses, and holds a task whose status is unknown.
- `lists` reads tables, Markdown and JSON exports, and `claude_flow` the stores of Claude Flow.
- `items` is the format in which both send their results to the node.
- `records` defines issues, the input of an import plan, and parses the beads tracker's exports.
- `documents` splits a file into JSON documents, and continues after a malformed one.
- `sample` generates a beads export for the demo and the tests.

Writing to the mesh:

- `handlers` has the operations, which plan an import and submit its writes.
- `identity` matches rows that have no id with what earlier imports created.
- `hierarchy` resolves parents and links: one parent each, and no cycles.
- `source_digests` tells which values the source has changed.
- `plan` works out the writes, and `batches` groups them so that each group fits into one entry.
- `report` has the counts, and whatever was not imported as written.
"""
