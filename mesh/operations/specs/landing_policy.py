"""The operations that decide who may land, and whether a delivery may be pushed."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Operation

_PACKAGE: Final = "mesh.features.landing"

POLICY_STEPS: Final = (
    Operation(
        "landing_hold",
        f"{_PACKAGE}.stops:hold",
        (
            Argument("node", required=True, place="TASK", help="The task's id, id prefix or path."),
            Argument("commit", bytes_max=256, help="Refuse unless this is the delivered commit."),
            Argument("reason", required=True, bytes_max=2_000, help="Why a person must see it."),
            Argument("files", "texts", default=(), help="The files that the person should read."),
            Argument(
                "patch",
                bytes_max=256,
                help="An id of what would land. Only an approval after a hold for it counts.",
            ),
        ),
        "Return a delivery to review, unless a person has already approved it.",
        answer="`is_held`",
        effect="write",
        race="delivery",
        needs="WRITE",
        errors=((4, "it is not waiting to be merged"), (6, "permission denied")),
        is_command=False,
    ),
    Operation(
        "landing_approvals",
        f"{_PACKAGE}.approvals:show",
        (
            Argument("repository", bytes_max=256, help="Its first commit."),
            Argument("path", required=True, bytes_max=256, help="A file that has changed."),
            Argument("tasks", "texts", default=(), help="The ids of the tasks that changed it."),
        ),
        "Show which landings that changed a file a person has approved.",
        answer="`commits`, and `proposed`, a list of `id, landed, is_approved`",
        effect="read",
        is_command=False,
    ),
    Operation(
        "lander_appoint",
        f"{_PACKAGE}.role:appoint",
        (
            Argument("repository", required=True, bytes_max=256, help="Its first commit."),
            Argument("branch", required=True, bytes_max=256, help="The target branch."),
            Argument("who", required=True, bytes_max=256, help="The member's name or id."),
        ),
        "Let a member take the lander's role for a branch that a gate or plan protects.",
        answer="`name, needs_take_over`",
        effect="write",
        race="one_process",
        needs="APPROVE",
        errors=((3, "no such member"), (6, "permission denied")),
        is_command=False,
    ),
    Operation(
        "landing_sync",
        f"{_PACKAGE}.catch_up:sync",
        (
            Argument(
                "timeout", "number", default=3, least=0, most=60, help="Give up after this long."
            ),
        ),
        "Try to receive the latest writes of the peers before a push.",
        answer="`peers`: the number of peers that were found equal",
        effect="read",
        is_command=False,
    ),
)
