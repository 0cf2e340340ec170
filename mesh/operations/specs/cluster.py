"""Rows: operations on the mesh and this node."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

#: How long `sync` waits if it is to, unless it is said.
SYNC_S_DEFAULT: Final = 30.0
_STOPPED: Final = (5, "the node is not running")

_INVITE: Final = Operation(
    "invite",
    "mesh.features.cluster.handlers:invite",
    (
        Argument(
            "role",
            default="member",
            bytes_max=64,
            help="What the ticket allows; `mesh roles` lists them.",
        ),
        Argument("under", value="NODE", help="Allow it below this Worknode only. Default: all."),
        Argument("ttl", default="1h", bytes_max=64, help="How long it may be used: 30m, 2d."),
        Argument(
            "uses",
            "int",
            default=1,
            least=1,
            most=1_000,
            help="How many tickets; each is for one node.",
        ),
        Argument("no_address", "flag", default=False, help="Leave out where this node listens."),
        Argument(
            "ephemeral",
            "flag",
            default=False,
            help="For short-lived machines: their absence raises no alert, and peers forget them.",
        ),
    ),
    effect="write",
    is_by_hand=True,
    help="Print a ticket with which another machine can join.",
    text="Or several, one on each line. Whoever holds the ticket may use it, so hand it over as "
    "you would a password. It names the mesh, this node and where it listens.",
    answer="`ticket, tickets, expires_at, role`",
    needs="DELEGATE",
    errors=(_STOPPED, (6, "no capability covers it")),
)

FAMILY: Final = Family(
    "cluster",
    "Mesh and nodes",
    (
        _INVITE,
        Operation(
            "status",
            "mesh.features.cluster.handlers:status",
            is_by_hand=True,
            help="Show the state of this node and its peers.",
            text="Only what is measured is shown.",
            answer="see docs/reference/json.md",
            may="read",
        ),
        Operation(
            "peers",
            "mesh.features.cluster.handlers:peers",
            help="Who is known, where, and how the connection stands.",
            answer="a list, as in `status`",
            may="read",
        ),
        Operation(
            "forget",
            "mesh.features.cluster.handlers:forget",
            (
                Argument(
                    "peer", required=True, place="PEER", help="Its name, or how its id begins."
                ),
                Argument(
                    "everywhere",
                    "flag",
                    default=False,
                    help="Remove it from the lists of all nodes. Needs ADMIN.",
                ),
            ),
            help="Remove a peer that is gone from this node's list.",
            text="Nothing is taken from it: its work and its rights stay, and if it calls again it "
            "is back on the list.",
            answer="the peer, as in `status`, and `everywhere`",
            errors=((3, "no such peer"), (4, "several have that name"), (5, "it is connected")),
        ),
        Operation(
            "sync",
            "mesh.features.cluster.handlers:sync",
            (
                Argument(
                    "wait",
                    "flag",
                    default=False,
                    help="Return when the digests agree with every peer.",
                ),
                Argument(
                    "timeout",
                    "number",
                    default=SYNC_S_DEFAULT,
                    least=0,
                    most=3_600,
                    value="S",
                    help="How long to --wait.",
                ),
            ),
            is_by_hand=True,
            help="Compare with all connected peers now.",
            text='"In sync" means that digests were exchanged.',
            answer="`in_sync, peers`",
            errors=(_STOPPED, (7, "they do not agree within --timeout")),
            may="read",
        ),
        Operation(
            "backup",
            "mesh.features.backup.handlers:backup",
            (
                Argument("file", required=True, place="FILE", help="A new file."),
                Argument(
                    "passphrase_file",
                    value="PATH",
                    help="A file with the passphrase, without which nobody reads it.",
                ),
                Argument("no_files", "flag", default=False, help="Leave out attached files."),
            ),
            is_by_hand=True,
            help="Write the whole home into one new file, and check it.",
            text="The node goes on meanwhile. The file has the node's secret key: keep it as "
            "private as the home. `mesh restore` makes a home of it.",
            answer="`file, bytes, entries, files`",
            errors=((1, "the home is damaged, or the disk refused"), (4, "the file exists")),
        ),
        Operation(
            "upgrade",
            "mesh.features.cluster.upgrade:upgrade",
            (
                Argument(
                    "check",
                    "flag",
                    default=False,
                    help="Say who runs which version, and what does not work between them.",
                ),
            ),
            is_by_hand=True,
            help="Whether the versions of all members work together.",
            text="Exit code 1 if something does not. Of who is not connected nobody knows the "
            "version. Nothing is installed.",
            answer="`version, rules, members`, each with `node_id, name, version, problems`",
            errors=((2, "without --check"),),
        ),
        Operation(
            "rename",
            "mesh.features.cluster.leave:rename",
            (Argument("name", required=True, place="NAME", help="What it is to be called."),),
            effect="write",
            help="Call this node by another name, everywhere.",
            answer="`node_id, name, was`",
            needs="OWN",
            errors=((4, "another member has that name"), (6, "no capability covers it")),
        ),
        Operation(
            "leave",
            "mesh.features.cluster.leave:leave",
            (
                Argument("yes", "flag", default=False, help="Do it without asking."),
                Argument(
                    "force",
                    "flag",
                    default=False,
                    help="Even if something is lost by it; it says what.",
                ),
                Argument(
                    "timeout",
                    "number",
                    default=SYNC_S_DEFAULT,
                    least=0,
                    most=3_600,
                    value="S",
                    help="How long to wait until a member has all that was written here.",
                ),
            ),
            is_by_hand=True,
            help="Leave the mesh for good: this node's key and its copy are deleted.",
            text="What its agents hold is given back first, and what was written here stays in the "
            "mesh. To come back takes a new invitation; `mesh down` is for a while.",
            answer="`node_id, name, mesh, members, home, done`",
            errors=(
                (2, "nobody can be asked, and --yes is missing"),
                (5, "it is the last one, has founded the mesh, or does not run"),
                (7, "no member has everything within --timeout"),
            ),
        ),
        Operation(
            "down",
            "mesh.features.cluster.handlers:down",
            is_by_hand=True,
            help="Stop the node; nothing is lost.",
            answer="`was_running`, and `node_id` if it was",
        ),
    ),
)
