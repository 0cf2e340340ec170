"""The spec of `mesh redact`."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

FAMILY: Final = Family(
    "redaction",
    "Leaked secrets",
    (
        Operation(
            "redact",
            "mesh.features.tree.redact:redact",
            (
                Argument(
                    "node", required=True, place="ITEM", help="An item that contains the secret."
                ),
                Argument("secret", place="SECRET", file="secret", help="The text to hide."),
                Argument("undo", "flag", default=False, help="Stop hiding the text."),
            ),
            effect="write",
            help="Hide a leaked secret from all views; you must still rotate it.",
            text="The bytes stay in the log and backups of every member, and nodes of 0.1.0 still "
            "show them in comments and history. `--file -` keeps the secret out of your shell "
            "history. Example: `mesh redact 4ozx --file -`.",
            answer="the item, with `redacted` and the `overwritten` fields",
            needs="ADMIN",
            errors=((3, "the text is not in the item's history"), (6, "permission denied")),
        ),
    ),
)
