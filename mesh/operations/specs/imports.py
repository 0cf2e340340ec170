"""Rows: operations that bring in other trackers' exports."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

#: Bytes of one import; a larger export is imported in parts, since nothing doubles.
IMPORT_BYTES_MAX: Final = 64 * 1024 * 1024
#: The same in base64, in which bytes travel in JSON.
_TEXT_BYTES_MAX: Final = IMPORT_BYTES_MAX // 3 * 4 + 4

FAMILY: Final = Family(
    "imports",
    "Imports",
    (
        Operation(
            "import_beads",
            "mesh.features.imports.handlers:import_beads",
            (
                Argument(
                    "content",
                    required=True,
                    bytes_max=_TEXT_BYTES_MAX,
                    help="The export's bytes, in base64.",
                ),
                Argument("under", value="NODE", help="Where it goes. Default: the root."),
            ),
            effect="write",
            bytes_max=_TEXT_BYTES_MAX + 64 * 1024,
            is_command=False,
            help="What `mesh import beads` does.",
            answer="`created, updated, unchanged, skipped, superseded, warnings, absent, root`",
            needs="CREATE, WRITE",
        ),
        Operation(
            "import_items",
            "mesh.features.imports.handlers:import_items",
            (
                Argument(
                    "content",
                    required=True,
                    bytes_max=_TEXT_BYTES_MAX,
                    help="Packed items (`mesh.features.imports.items`), in base64.",
                ),
                Argument(
                    "name", required=True, help="Of the source; another one is another import."
                ),
                Argument("under", value="NODE", help="Where it goes. Default: the root."),
                Argument("dry_run", type="flag", help="Only say what would be done."),
            ),
            effect="write",
            bytes_max=_TEXT_BYTES_MAX + 64 * 1024,
            is_command=False,
            help="What the other imports do, once they have read their files.",
            answer="as `import_beads`",
            needs="CREATE, WRITE",
        ),
        Operation(
            "import_known",
            "mesh.features.imports.handlers:import_known",
            (
                Argument(
                    "content",
                    required=True,
                    bytes_max=_TEXT_BYTES_MAX,
                    help="Some of the items, packed as for `import_items`.",
                ),
                Argument("name", required=True, help="Of the source, as it is called now."),
                Argument("under", value="NODE", help="Where it is to go. Default: the root."),
            ),
            effect="read",
            is_command=False,
            help="By which other names most of a source has come in before.",
            answer="a list of names, the best first; none if there was an import by this one",
        ),
    ),
)
