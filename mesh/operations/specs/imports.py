"""Operation specs for imports."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

#: Bytes of one import. A larger export can be imported in parts.
IMPORT_BYTES_MAX: Final = 64 * 1024 * 1024
#: The same in base64.
_TEXT_BYTES_MAX: Final = IMPORT_BYTES_MAX // 3 * 4 + 4
#: The source name that all Claude Flow projects share.
CLAUDE_FLOW: Final = "Claude Flow"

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
                Argument(
                    "under", value="ITEM", help="The item to import under. Default: the root."
                ),
            ),
            effect="write",
            race="import",
            bytes_max=_TEXT_BYTES_MAX + 64 * 1024,
            is_command=False,
            help="Import issues from a file exported by the beads issue tracker.",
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
                    help=(
                        "The parsed items, serialized by `mesh.features.imports.items` and "
                        "encoded in base64."
                    ),
                ),
                Argument(
                    "name",
                    required=True,
                    help=(
                        "A name for this import. Importing again under the same name updates the "
                        "items instead of duplicating them."
                    ),
                ),
                Argument(
                    "under", value="ITEM", help="The item to import under. Default: the root."
                ),
                Argument("dry_run", type="flag", help="Report what would change; write nothing."),
            ),
            effect="write",
            race="import",
            bytes_max=_TEXT_BYTES_MAX + 64 * 1024,
            is_command=False,
            help="Import items that the client has already parsed from a file.",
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
                    help=(
                        "Some rows of the file to be imported, to look for in earlier imports; "
                        "serialized by `mesh.features.imports.items`, in base64."
                    ),
                ),
                Argument(
                    "name", required=True, help="The name under which the file would be imported."
                ),
                Argument(
                    "under", value="ITEM", help="The item to import under. Default: the root."
                ),
            ),
            effect="read",
            is_command=False,
            help=(
                "Find earlier imports that already contain most of a file's rows, to "
                "avoid duplicates."
            ),
            answer="a list of names, best match first; empty if this name was imported before",
        ),
        Operation(
            "import_place",
            "mesh.features.imports.handlers:import_place",
            (
                Argument(
                    "content",
                    required=True,
                    bytes_max=_TEXT_BYTES_MAX,
                    help="Some tasks of the file to be imported, as for `import_known`.",
                ),
                Argument("name", help="The name of the import. Default: that of beads."),
            ),
            effect="read",
            is_command=False,
            help="Find the items under which a file's tasks were imported before.",
            answer="a list of ids",
        ),
    ),
)
