"""Rows: operations on what members and agents may do."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

#: What an entry holds of it, `capability.limits.REASON_BYTES_MAX`. To import that would load all of
#: `capability` whenever a command starts.
_REASON_BYTES_MAX: Final = 256
#: Likewise `capability.limits.LABEL_BYTES_MAX`.
_LABEL_BYTES_MAX: Final = 64

_REVOKE: Final = Operation(
    "revoke",
    "mesh.features.access.revocation:revoke",
    (
        Argument(
            "who",
            required=True,
            place="AGENT|NODE|TICKET",
            bytes_max=32 * 1024,
            help="A node by its name or how its id begins, a named agent, or a ticket.",
        ),
        Argument(
            "since",
            bytes_max=64,
            value="TIME",
            help="What was written from then on does not count either: 2h, 2026-12-24 18:00.",
        ),
        Argument(
            "on", value="WORKNODE", help="Only what it was granted for this one, by `mesh grant`."
        ),
        Argument("reason", bytes_max=_REASON_BYTES_MAX, help="Why; every member can read it."),
        Argument("dry_run", "flag", default=False, help="Show what would stop counting, no more."),
        Argument("yes", "flag", default=False, help="Do it without asking."),
    ),
    effect="write",
    is_by_hand=True,
    help="Take back what a node, an agent or a ticket may do.",
    text="First it shows what will stop counting: whose writes, on which Worknodes. What this node "
    "has seen until now goes on counting, unless --since says otherwise; whatever comes later "
    "counts nowhere, however it is dated. Who was let in by a revoked node is out as well.",
    answer="`what, name, node_id, on, since, out, entries, authors, worknodes, named, remains, "
    "outdated, done, revocations`",
    needs="having given the right, standing above who did, or REVOKE",
    errors=(
        (2, "nobody can be asked, and --yes is missing"),
        (3, "no such member, agent or ticket"),
        (4, "several have that name"),
        (5, "there is nothing to take back"),
        (6, "it is not this node's to take back"),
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
            help="What `mesh init` showed once. Left out, it is asked for, or read from the input.",
        ),
        Argument(
            "since",
            bytes_max=64,
            value="TIME",
            help="What the founder's key wrote from then on does not count: 2h, 2026-12-24 18:00.",
        ),
        Argument(
            "reason", default="", bytes_max=_REASON_BYTES_MAX, help="Why; every member can read it."
        ),
        Argument("alone", "flag", default=False, help="Also while no other member is connected."),
        Argument("dry_run", "flag", default=False, help="Show what would happen, no more."),
        Argument("yes", "flag", default=False, help="Do it without asking."),
    ),
    effect="write",
    is_by_hand=True,
    help="Take the mesh over with its recovery code: the founder's key is lost or stolen.",
    text="This node may do everything then, and the founder's key nothing more. Whoever it had let "
    "in stays in, and what it wrote and this node has seen goes on counting. Who took the mesh "
    "over before gives way in turn, with those whom he had let in. Do it on one machine only.",
    answer="`name, mesh, since, out, entries, authors, worknodes, named, done`",
    needs="the code",
    errors=(
        (2, "the code is mistyped; or nobody can be asked, and --yes is missing"),
        (5, "the mesh has no code; no other member is connected; this node leads already"),
        (6, "it is another mesh's code"),
    ),
)

_ADOPT: Final = Operation(
    "adopt",
    "mesh.features.access.revocation:adopt",
    (
        Argument("who", required=True, place="NODE", help="Its name, or how its id begins."),
        Argument(
            "on", value="WORKNODE", help="Only what was written on this Worknode. Default: all."
        ),
        Argument("dry_run", "flag", default=False, help="Show what would count again, no more."),
        Argument("yes", "flag", default=False, help="Do it without asking."),
    ),
    effect="write",
    is_by_hand=True,
    help="Take honest work back in that does not count since its author was revoked.",
    text="It stays its author's, and counts as far as this node might have written it. First it "
    "shows on which Worknodes that is. Whoever wrote it stays out.",
    answer="`name, node_id, entries, authors, worknodes, named, done, adoption`",
    needs="standing above the author, or REVOKE",
    errors=(
        (2, "nobody can be asked, and --yes is missing"),
        (3, "no such member or Worknode"),
        (4, "several have that name"),
        (5, "all that it wrote counts"),
        (6, "this node does not stand above it"),
    ),
)

_ROLE_ANSWER: Final = "`name, help, allows, shipped`"

_ROLES: Final = Operation(
    "roles",
    "mesh.features.access.roles:roles",
    effect="read",
    help="What a member may do, by names for it: the roles that there are.",
    answer=f"a list of {_ROLE_ANSWER}",
)

_ROLE: Final = Operation(
    "role",
    "mesh.features.access.roles:role",
    (
        Argument("name", required=True, place="NAME", help="A role that there is, or a new one."),
        Argument(
            "allow",
            value="A,B,…",
            help="Of read, comment, write, create, claim, execute, approve, delegate, revoke, "
            "plan, admin, archive, own.",
        ),
        Argument("about", value="TEXT", help="What it is for, in a few words."),
        Argument("model", bytes_max=256, value="MODEL", help="What its agents run on."),
    ),
    effect="write",
    help="Change what a role allows, or make one.",
    text="For the whole mesh, and for invitations and grants to come: what was given stays.",
    answer=_ROLE_ANSWER,
    needs="ADMIN",
    errors=((2, "no such permission, or `read` is missing"), (6, "no capability covers it")),
)

_APPROVE: Final = Operation(
    "approve",
    "mesh.features.cluster.approve:approve",
    (
        Argument("who", place="NAME", help="Who asks; of one it need not be said."),
        Argument(
            "code",
            bytes_max=64,
            value="CODE",
            help="What both screens show; without it the code is made, and asked about.",
        ),
        Argument(
            "role",
            default="member",
            bytes_max=_LABEL_BYTES_MAX,
            help="What it may do; `mesh roles` lists them.",
        ),
        Argument(
            "under", value="WORKNODE", help="Allow it below this Worknode only. Default: all."
        ),
    ),
    is_by_hand=True,
    help="Let in a machine of this network that asks by `mesh join`.",
    text="Both screens show a code of six digits. If it is the same nobody stands between the two "
    "machines, and saying so on both lets it in.",
    answer="`name, address, code, done`",
    needs="DELEGATE",
    errors=(
        (3, "nobody of that name asks"),
        (4, "several ask"),
        (5, "nobody asks, or the node is not running"),
        (6, "the code is another one"),
        (7, "the other machine has hung up"),
    ),
)

_GRANT: Final = Operation(
    "grant",
    "mesh.features.access.roles:grant",
    (
        Argument("who", required=True, place="NODE", help="Its name, or how its id begins."),
        Argument("on", place="WORKNODE", help="What it is for, with all below it. Default: all."),
        Argument(
            "role",
            bytes_max=_LABEL_BYTES_MAX,
            help="What is allowed: see `mesh roles`. Default: to read and write.",
        ),
        Argument(
            "ttl",
            bytes_max=64,
            value="TIME",
            help="For how long: 30m, 2d. Default: 1h; with a --role, until it is revoked.",
        ),
    ),
    effect="write",
    help="Let a member do more than its invitation says.",
    text="`mesh grant carl TASK` is for a single task: Carl may read and write it for one hour, "
    "and pass nothing on. It adds to what he may do; only `mesh revoke` takes away.",
    answer="`name, node_id, worknode, role, allows, expires_at, grant`",
    needs="DELEGATE, and whatever is granted",
    errors=(
        (2, "neither a Worknode nor a role is named"),
        (3, "no such member or Worknode"),
        (4, "several have that name"),
        (5, "it is no member any more"),
        (6, "this node may not pass that on"),
    ),
)

_AUDIT: Final = Operation(
    "audit",
    "mesh.features.access.audit:audit",
    (
        Argument(
            "what",
            place="NODE|AGENT|OPERATION",
            help="A node or agent by name or id, an entry's id from `history`, or a Worknode. "
            "Default: what came last.",
        ),
        Argument(
            "limit", "int", default=50, least=1, most=100_000, help="The last so many entries."
        ),
        Argument(
            "export",
            value="FILE",
            help="Write it, with all that shows it, into a new file as well.",
        ),
    ),
    effect="read",
    is_by_hand=True,
    help="Who did what, when and by what right, and what was refused and why.",
    text="The right is a chain of grants from the founder's key. `tools/verify_audit.py` checks an "
    "exported file off line, without trust in whoever made it.",
    answer="`what, name, entries, chains, file`; see docs/reference/json.md",
    errors=((3, "nothing of that name"), (4, "several have that name, or FILE exists")),
)

FAMILY: Final = Family(
    "access", "Rights", (_APPROVE, _ROLES, _ROLE, _GRANT, _REVOKE, _RECOVER, _ADOPT, _AUDIT)
)
