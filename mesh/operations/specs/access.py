"""Operation specs for roles, grants, revocation, audit and HTTP tokens."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import DENIED, STOPPED, Argument, Family, Operation

#: A copy of `capability.limits.REASON_BYTES_MAX`. Importing it would load all of `capability` at
#: the start of every command.
_REASON_BYTES_MAX: Final = 256
#: A copy of `capability.limits.LABEL_BYTES_MAX`, for the same reason.
_LABEL_BYTES_MAX: Final = 64
#: The access levels of a token. `--may` also accepts operation names.
MAY: Final = ("read", "work", "all")

_FIELDS: Final = "`name, session, may, under, created_at, expires_at`"

_REVOKE: Final = Operation(
    "revoke",
    "mesh.features.automation.revoked_schedules:revoke",
    (
        Argument(
            "who",
            required=True,
            place="AGENT|NODE|TICKET",
            bytes_max=32 * 1024,
            help="What to revoke: a node's name or id prefix, an agent's name, a ticket, or "
            "a ticket's id.",
        ),
        Argument(
            "since",
            bytes_max=64,
            value="TIME",
            help="Also invalidate writes made since this time: 2h, 2026-12-24 18:00.",
        ),
        Argument(
            "on",
            value="ITEM",
            help="Revoke only the permissions that `mesh grant` gave for this item.",
            is_limit=True,
        ),
        Argument(
            "reason", bytes_max=_REASON_BYTES_MAX, help="The reason, visible to every member."
        ),
        Argument(
            "recovery_code",
            bytes_max=256,
            value="CODE",
            help="After `mesh recover`, also revoke what the replaced founder has granted; "
            "- prompts for the code, or reads standard input.",
        ),
        Argument(
            "machines",
            "flag",
            default=False,
            help="Also revoke the machines that a reusable ticket admitted, except this one.",
        ),
        Argument(
            "pause", "flag", default=False, help="Pause the open tasks whose instructions it wrote."
        ),
        Argument(
            "schedules",
            choices=("keep", "stop"),
            help="Take over, or pause, the handlers' schedules that it has stated. Required if "
            "there are any.",
        ),
        Argument(
            "dry_run", "flag", default=False, help="Only show which writes would become invalid."
        ),
        Argument("yes", "flag", default=False, help="Do not ask for confirmation."),
    ),
    effect="write",
    race="grant",
    has_custom_command=True,
    help="Revoke the permissions of a node, an agent or a ticket.",
    text="First shows which writes will become invalid, by author and item. Writes that this node "
    "has already received remain valid unless you use --since; any others are rejected by every "
    "node, whatever their timestamps. Members that a revoked node admitted are revoked too, with "
    "what they were granted later. The command names those that stay, and how to remove them.",
    answer="`what, name, node_id, on, since, out, entries, authors, worknodes, named, remains, "
    "outdated, unreached, ticket_id, machines, fleet_machines, staying, done, revocations, "
    "schedules`",
    needs="REVOKE, or having issued the grant, directly or through other members",
    errors=(
        (2, "there is no terminal and --yes is missing, or --schedules is missing"),
        (3, "no such member, agent or ticket"),
        (4, "the name is ambiguous"),
        (5, "there is nothing to revoke, or --recovery-code finds no other member connected"),
        (6, "this node may not revoke it, or the member stays by a grant of another"),
    ),
)

_RECOVER: Final = Operation(
    "recover",
    "mesh.features.cluster.recover:recover",
    (
        Argument(
            "code",
            place="CODE",
            bytes_max=256,
            help=(
                "The recovery code that `mesh init` printed. Default: prompt, or read standard "
                "input."
            ),
        ),
        Argument(
            "since",
            bytes_max=64,
            value="TIME",
            help=(
                "Invalidate the writes signed with the lost root key since this time: 2h, "
                "2026-12-24 18:00."
            ),
        ),
        Argument(
            "reason",
            default="",
            bytes_max=_REASON_BYTES_MAX,
            help="The reason, visible to every member.",
        ),
        Argument(
            "alone",
            "flag",
            default=False,
            help=(
                "Become the mesh's administrator with the recovery code even if no other "
                "member is connected, although one of them may already have used the "
                "code."
            ),
        ),
        Argument(
            "dry_run",
            "flag",
            default=False,
            help=("Only show which keys would be revoked and which writes would become invalid."),
        ),
        Argument("yes", "flag", default=False, help="Do not ask for confirmation."),
    ),
    effect="write",
    race="grant",
    has_custom_command=True,
    help="Regain control of the mesh after its root key is lost or stolen.",
    text="Uses the recovery code to give this node every permission and to revoke the founder's "
    "key. Members that the founder admitted remain, and its writes that this node has received "
    "stay valid. A node that took over earlier loses that grant, and the members that it admitted "
    "with it are revoked. Lists the founder's added grants and unused tickets, which `mesh revoke "
    "--recovery-code` ends. Run this on one machine only.",
    answer="`name, mesh, since, out, staying, founder_grants, founder_tickets, entries, authors, "
    "worknodes, named, done`",
    needs="the recovery code",
    errors=(
        (2, "the code is mistyped, or there is no terminal and --yes is missing"),
        (
            5,
            (
                "the mesh has no code, no other member is connected, or this node is already in "
                "control"
            ),
        ),
        (6, "the code belongs to another mesh"),
    ),
)

_ADOPT: Final = Operation(
    "adopt",
    "mesh.features.access.revocation:adopt",
    (
        Argument(
            "who",
            required=True,
            place="NODE",
            help=(
                "The name or id prefix of the revoked node whose rejected writes to accept again."
            ),
        ),
        Argument(
            "on",
            value="ITEM",
            help=(
                "Of the revoked node's rejected writes, restore only those to this item. "
                "Default: all."
            ),
            is_limit=True,
        ),
        Argument(
            "dry_run",
            "flag",
            default=False,
            help=(
                "Only show which of the revoked node's rejected writes would become valid again."
            ),
        ),
        Argument("yes", "flag", default=False, help="Do not ask for confirmation."),
    ),
    effect="write",
    race="grant",
    has_custom_command=True,
    help="Restore writes that became invalid when their author was revoked.",
    text=(
        "First shows which items are affected. The writes keep their author, and are valid only "
        "where this node itself may write. The author stays revoked."
    ),
    answer="`name, node_id, entries, authors, worknodes, named, done, adoption`",
    needs="REVOKE, or having admitted the author, directly or through other members",
    errors=(
        (2, "there is no terminal and --yes is missing"),
        (3, "no such member or item"),
        (4, "the name is ambiguous"),
        (5, "all of the author's writes are valid"),
        (6, "this node did not admit the author"),
    ),
)

_ROLE_ANSWER: Final = "`name, help, allows, shipped`"

_ROLES: Final = Operation(
    "roles",
    "mesh.features.access.roles:roles",
    effect="read",
    help="List the roles and their permissions.",
    answer=f"a list of {_ROLE_ANSWER}",
)

_ROLE: Final = Operation(
    "role",
    "mesh.features.access.roles:role",
    (
        Argument("name", required=True, place="NAME", help="The name of an existing or new role."),
        Argument(
            "allow",
            value="A,B,…",
            help=(
                "The role's permissions, from: read, comment, write, create, claim (work "
                "on tasks), execute (not checked), approve, delegate, revoke, plan (set "
                "rules for tasks), admin, archive, own (edit items that it created)."
            ),
        ),
        Argument("about", value="TEXT", help="A short description."),
        Argument(
            "model",
            bytes_max=256,
            value="MODEL",
            help="The language model that coding agents in this role use.",
        ),
    ),
    effect="write",
    race="whole_definition",
    help="Create a role or change its permissions.",
    text="Applies to future tickets and grants in the whole mesh. Existing grants are unchanged.",
    answer=_ROLE_ANSWER,
    needs="ADMIN",
    errors=((2, "no such permission, or `read` is missing"), DENIED),
)

_APPROVE: Final = Operation(
    "approve",
    "mesh.features.cluster.approve:approve",
    (
        Argument(
            "who",
            place="NAME",
            help="The name of the machine to admit. Optional if only one is waiting.",
        ),
        Argument(
            "code",
            bytes_max=64,
            value="CODE",
            help=(
                "The confirmation code shown on the joining machine. Default: show the "
                "code and ask you to compare it."
            ),
        ),
        Argument(
            "role",
            default="member",
            bytes_max=_LABEL_BYTES_MAX,
            help="The role of the new machine; see `mesh roles`.",
            is_limit=True,
        ),
        Argument(
            "under",
            value="ITEM",
            help="Limit the new machine to this subtree, as `mesh invite --under` does.",
            is_limit=True,
        ),
        Argument(
            "reads_all",
            "flag",
            default=False,
            help="With --under, let the machine read the whole mesh, and limit only its writes.",
        ),
    ),
    has_custom_command=True,
    help="Admit a machine on the local network that is running `mesh join`.",
    text="Both screens show a six-digit code. If the codes match, the connection has not been "
    "intercepted; confirm on both machines to admit the new one.",
    answer="`name, address, code, done`; once admitted also `reads, ancestors, converted`",
    needs="DELEGATE",
    errors=(
        (3, "no machine with that name is waiting"),
        (4, "several machines are waiting"),
        (5, "no machine is waiting, or the node is not running"),
        (6, "the code does not match"),
        (7, "the other machine disconnected"),
    ),
)

_GRANT: Final = Operation(
    "grant",
    "mesh.features.access.roles:grant",
    (
        Argument("who", required=True, place="NODE", help="The member's node name or id prefix."),
        Argument(
            "on",
            place="ITEM",
            help="The subtree that the permissions apply to, and that the member then reads. "
            "Default: everything, or a restricted member's own subtree.",
            is_limit=True,
        ),
        Argument(
            "role",
            bytes_max=_LABEL_BYTES_MAX,
            help="The role to grant; see `mesh roles`. Default: read and write.",
            is_limit=True,
        ),
        Argument(
            "ttl",
            bytes_max=64,
            value="TIME",
            help=(
                "How long the permissions last: 30m, 2d. Default: 1h, or with --role until revoked."
            ),
            is_limit=True,
        ),
    ),
    effect="write",
    race="grant",
    help="Grant a member additional permissions.",
    text="Example: `mesh grant laptop TASK` lets that node read and write one task for an hour, "
    "without delegating. Grants only add permissions; `mesh revoke` removes them.",
    answer="`name, node_id, worknode, role, allows, expires_at, grant`",
    needs="DELEGATE and the permissions being granted",
    errors=(
        (2, "neither an item nor a role was specified"),
        (3, "no such member or item"),
        (4, "the name is ambiguous"),
        (5, "the node is no longer a member, or its reading cannot be restricted to ITEM"),
        (6, "this node may not delegate those permissions"),
    ),
)

_RESTRICT: Final = Operation(
    "restrict",
    "mesh.features.access.roles:restrict",
    (
        Argument(
            "name",
            required=True,
            place="SESSION",
            help=("The agent's name, which it sets in the environment variable MESH_SESSION."),
        ),
        Argument(
            "role",
            required=True,
            bytes_max=_LABEL_BYTES_MAX,
            help=("The role that the agent is limited to; see `mesh roles`."),
        ),
    ),
    effect="write",
    race="grant",
    help="Limit an agent on this machine to the permissions of a role.",
    text="Example: `mesh restrict ada --role implementation`. A later call replaces the role.",
    answer="the role, with the permissions that the session now has",
    needs="DELEGATE",
    errors=((5, "the role allows everything that this node may do"), DENIED),
)

_AUDIT: Final = Operation(
    "audit",
    "mesh.features.reporting.handlers:audit",
    (
        Argument(
            "what",
            place="NODE|AGENT|OPERATION|COMMIT",
            help=(
                "What to audit: a node or agent by name or id, a write's id from `mesh "
                "history`, an item, or a commit that a task landed. "
                "Default: the most recent writes."
            ),
        ),
        Argument(
            "limit", "int", default=50, least=1, most=100_000, help="Show the last N log entries."
        ),
        Argument(
            "export",
            value="FILE",
            help=(
                "Also save the signed log entries, and the grants that authorize them, to a new "
                "file."
            ),
        ),
    ),
    effect="read",
    has_custom_command=True,
    help="Show who did what, with whose permission, and what was rejected.",
    text="Each entry is authorized by a chain of grants that starts at the founder's key. "
    "`tools/verify_audit.py` verifies an exported file offline, without trusting its exporter.",
    answer="`what, name, entries, chains, file`, and for a commit its `task`; "
    "see docs/reference/json.md",
    errors=((3, "nothing has that name"), (4, "the name is ambiguous, or FILE exists")),
)

ACCESS: Final = Family(
    "access",
    "Rights",
    (_APPROVE, _ROLES, _ROLE, _GRANT, _RESTRICT, _REVOKE, _RECOVER, _ADOPT, _AUDIT),
)

TOKENS: Final = Family(
    "access",
    "Tokens and web UI",
    (
        Operation(
            "ui",
            "mesh.api.http.token_handlers:ui",
            help="Open the web UI in a browser.",
            text="It shows the board, the tree, agents and machines live. The printed link logs "
            "in one browser, once, within ten minutes. The address stays the same when the node "
            "restarts; `mesh up --http none` turns the server off.",
            answer="`url, expires_at`",
            errors=(STOPPED,),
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
                    is_limit=True,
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
                    is_limit=True,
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
                    is_limit=True,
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
