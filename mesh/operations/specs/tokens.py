"""Operation specs for HTTP tokens and the web UI."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

#: The access levels of a token. `--may` also accepts operation names.
MAY: Final = ("read", "work", "all")

_FIELDS: Final = "`name, session, may, under, created_at, expires_at`"

FAMILY: Final = Family(
    "tokens",
    "Web UI and HTTP",
    (
        Operation(
            "ui",
            "mesh.api.http.token_handlers:ui",
            help="Open the web UI in a browser.",
            text="It shows the board, the tree, agents and machines live. The printed link logs "
            "in one browser, once, within ten minutes. The address stays the same when the node "
            "restarts; `mesh up --http none` turns the server off.",
            answer="`url, expires_at`",
            errors=((5, "the node is not running"),),
            has_custom_command=True,
        ),
        Operation(
            "token_create",
            "mesh.api.http.token_handlers:token_create",
            (
                Argument("name", bytes_max=64, help="The token's name. Default: generated."),
                Argument(
                    "ttl",
                    default="30d",
                    bytes_max=64,
                    help="How long the token is valid: 12h, 30d.",
                ),
                Argument(
                    "may",
                    "texts",
                    default=(),
                    value="WHAT",
                    help=(
                        "What the API token allows: `read`, `work` (the default: read and change "
                        "items), `all`, or the name of one API operation. Repeatable."
                    ),
                ),
                Argument(
                    "as",
                    bytes_max=64,
                    value="SESSION",
                    help=(
                        "The agent name that requests with this API token act under. Default: the "
                        "token's name."
                    ),
                ),
                Argument(
                    "under",
                    value="ITEM",
                    help=(
                        "Confine the API token to this item and the items below it; every node "
                        "rejects its writes elsewhere."
                    ),
                ),
            ),
            help="Create a token for the HTTP API.",
            text="The token is shown once, and only its hash is stored. Treat it like a password.",
            answer=f"`token`, {_FIELDS}",
            errors=((4, "a token with that name exists"),),
        ),
        Operation(
            "token_list",
            "mesh.api.http.token_handlers:token_list",
            help="List the valid tokens for the HTTP API.",
            answer=f"a list of {_FIELDS}",
        ),
        Operation(
            "token_revoke",
            "mesh.api.http.token_handlers:token_revoke",
            (Argument("name", required=True, place="NAME", help="The token's name."),),
            help="Revoke a token for the HTTP API immediately.",
            answer=_FIELDS,
            errors=((3, "no such token"),),
        ),
    ),
    groups=(("token", "Manage tokens for the HTTP API."),),
)
