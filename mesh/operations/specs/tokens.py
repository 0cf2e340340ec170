"""Rows: who may come in by HTTP, and the page."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

#: What a token allows, in words; else the names of operations.
MAY: Final = ("read", "work", "all")

_SAID: Final = "`name, session, may, under, created_at, expires_at`"

FAMILY: Final = Family(
    "tokens",
    "Programs and pages",
    (
        Operation(
            "ui",
            "mesh.api.http.token_handlers:ui",
            help="Open the web UI in a browser.",
            text="It shows the board, the tree, agents and machines as they change, and stays "
            "where it is when the node is started again: `mesh up --http none` closes it. The "
            "address lets in one browser, once, within ten minutes.",
            answer="`url, expires_at`",
            errors=((5, "the node is not running"),),
            is_by_hand=True,
        ),
        Operation(
            "token_create",
            "mesh.api.http.token_handlers:token_create",
            (
                Argument(
                    "name", bytes_max=64, help="What it is called. Default: a word and a number."
                ),
                Argument("ttl", default="30d", bytes_max=64, help="How long it holds: 12h, 30d."),
                Argument(
                    "may",
                    "texts",
                    default=(),
                    value="WHAT",
                    help="`read`, `work` (the default: also what changes Worknodes), `all`, or the "
                    "name of an operation; repeatable.",
                ),
                Argument(
                    "as",
                    bytes_max=64,
                    value="SESSION",
                    help="The session under which it works. Default: its name.",
                ),
                Argument(
                    "under",
                    value="WORKNODE",
                    help="Only for what is below this Worknode; no member counts anything else.",
                ),
            ),
            help="Make a token for a program that comes in by HTTP.",
            text="It is shown once, and kept here as its hash. Hand it over as you would a "
            "password.",
            answer=f"`token`, {_SAID}",
            errors=((4, "there is one of that name"),),
        ),
        Operation(
            "token_list",
            "mesh.api.http.token_handlers:token_list",
            help="The tokens that hold.",
            answer=f"a list of {_SAID}",
        ),
        Operation(
            "token_revoke",
            "mesh.api.http.token_handlers:token_revoke",
            (Argument("name", required=True, place="NAME", help="What it is called."),),
            help="Take a token back, at once.",
            answer=_SAID,
            errors=((3, "no such token"),),
        ),
    ),
    groups=(("token", "Tokens for programs that come in by HTTP."),),
)
