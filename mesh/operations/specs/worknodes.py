"""Rows: operations on Worknodes."""

from __future__ import annotations

from typing import Final

from mesh.core.event_types import EVENT_TYPES
from mesh.operations.spec import Argument, Family, Operation

#: Worknodes of one answer; some 30 MB of JSON. More than that is for an export.
WORKNODES_MAX: Final = 20_000
#: Entries of one `history`; a busy Worknode has thousands.
ENTRIES_MAX: Final = 10_000

_MISSING: Final = (3, "no such Worknode")
_DENIED: Final = (6, "no capability covers it")

_NODE: Final = Argument("node", required=True, place="NODE", help="The Worknode.")
_NODES: Final = _NODE._replace(is_several=True)
_BELOW: Final = Argument(
    "under", option="--under/--parent", value="ITEM", help="Only this subtree."
)
_PAST: Final = Argument("past", value="NODE", help="Only what comes behind this one.")
_LIMIT: Final = Argument(
    "limit", "int", default=WORKNODES_MAX, least=0, most=WORKNODES_MAX, help="At most so many."
)
_SET: Final = Argument(
    "set", "pairs", default=(), value="FIELD=VALUE", file="description", help="Repeatable."
)
_UNDER_OPTIONS: Final = "--under/--parent"
#: Options that are short for `--set` and `--add`; `mesh.operations.shorthands` expands them.
_FIELDS: Final = (
    Argument("priority", option="-p/--priority", value="0-4", help="0 is the highest."),
    Argument("due", value="WHEN", help="friday, 24/12/2026, in 3 days, tomorrow 17:00."),
    Argument("description", option="-d/--description/--body", value="TEXT", help="In Markdown."),
    Argument("type", option="-t/--type", help="A category, such as bug, feature or epic."),
    Argument(
        "label", "texts", default=(), option="-l/--label/--add-label", help="Add it; repeatable."
    ),
    Argument(
        "assignee",
        "texts",
        default=(),
        option="-a/--assignee/--add-assignee",
        value="WHO",
        help="Assign it; `me` is you. Repeatable.",
    ),
    Argument(
        "discovered_from", "texts", default=(), value="TASK", help="The task that revealed it."
    ),
)
BRIEF: Final = Argument(
    "brief", "flag", default=False, help="Few fields, 20 rows, and a count of the rest."
)

_CREATE: Final = Operation(
    "create",
    "mesh.features.tree.handlers:create",
    (
        Argument("title", required=True, place="TITLE", help="What it is called."),
        Argument("kind", default="task", help="What it is."),
        Argument(
            "under", option=_UNDER_OPTIONS, value="ITEM", help="Its parent. Default: the root."
        ),
        *_FIELDS,
        _SET,
        Argument(
            "after",
            "texts",
            default=(),
            option="--after/--depends-on",
            value="TASK",
            help="Depends on this; repeatable.",
        ),
        Argument("key", help="The same parent and key name the same Worknode, on every node."),
        Argument(
            "exclusive",
            "flag",
            default=False,
            help="Never held twice, not even while machines are parted: voters decide.",
        ),
    ),
    effect="write",
    help="Create a task or another item.",
    text="Example: `mesh create 'Fix the login' -t bug -p 1 -l web -d 'Steps: …'`. With --key, "
    "an existing item is returned unchanged. `mesh batch` creates many at once.",
    answer="the Worknode, with `existed`: whether that key was there already",
    needs="CREATE",
    errors=(_MISSING, _DENIED),
    may="work",
    subtree=("under", "after"),
)

_SHOW: Final = Operation(
    "show",
    "mesh.features.tree.handlers:show",
    (_NODES,),
    effect="read",
    help="Show an item with all its fields.",
    text="NODE is an id, a prefix of one, or a path of names.",
    answer="the Worknode; a task with `claim`, `result`, `alternates`, `why` it cannot be started, "
    "`waits_for`, `decided_by` if it is exclusive, `took_s` or, by the tasks beside it, "
    "`expected_s`, and with `attempts`, `failure`, `questions` and `escalations`. `usage` of "
    "the subtree, the `budgets` that apply, and `levels` of fields that are not written as usual",
    errors=(_MISSING,),
    may="read",
    subtree=("node",),
)

#: How Worknodes are chosen from many.
LISTED: Final = (
    _BELOW,
    Argument("kind", help="Only of this kind."),
    Argument("status", help="Only with this status."),
    Argument("text", is_typed=False, help="Only with this in the title or description."),
    Argument("mine", "flag", default=False, help="Only what the caller holds or is assigned to."),
    Argument("archived", "flag", default=False, help="What was archived, instead."),
    Argument(
        "astray",
        "flag",
        default=False,
        help="What came into a folder after that had been archived, instead.",
    ),
    Argument("where", value="EXPR", help="Only where this is so: 'due < now + 2d and …'."),
    Argument("priority", option="-p/--priority", value="0-4", help="Only of this priority."),
    Argument("assignee", option="-a/--assignee", value="WHO", help="Only assigned to WHO."),
    Argument("label", option="-l/--label", help="Only with this label."),
    Argument("type", option="-t/--type", help="Only of this type, such as bug."),
    Argument("description", value="TEXT", help="Only with TEXT in the description."),
    Argument("stage", help="Only tasks in this stage, such as ready or review."),
    BRIEF,
    Argument("sort", value="FIELD", help="In this order; --sort=-FIELD: the greatest first."),
    Argument("fields", value="F,…", help="Only these fields."),
    _PAST,
    _LIMIT,
)

_LIST: Final = Operation(
    "list",
    "mesh.features.query.listing:list_",
    LISTED,
    effect="read",
    help="List items, optionally filtered.",
    text="They come in the order of the tree, unless --sort says otherwise. Conditions are in "
    "docs/guides/queries.md.",
    answer="a list of Worknodes; with --fields of `id, short` and these",
    errors=(_MISSING, (5, "what --past names does not stand there now")),
    may="read",
    subtree=("under", "past"),
)

_TREE: Final = Operation(
    "tree",
    "mesh.features.query.listing:tree",
    (
        Argument("node", place="NODE", help="Where it begins. Default: the root."),
        Argument("depth", "int", least=0, most=256, help="At most so many levels."),
        _LIMIT,
    ),
    effect="read",
    help="Worknodes below one, as a tree.",
    answer="a list of Worknodes, parents first, each with its `depth`",
    errors=(_MISSING,),
    may="read",
    subtree=("node",),
)

_SEARCH: Final = Operation(
    "search",
    "mesh.features.query.listing:list_",
    (
        Argument("text", required=True, place="TEXT", help="What to look for.", is_words=True),
        *(argument for argument in _LIST.arguments if argument.name != "text"),
    ),
    effect="read",
    help="Worknodes that contain a text.",
    text="TEXT may be in any field, whatever the case of letters. The best come first.",
    answer="a list of Worknodes",
    errors=_LIST.errors,
    sent_as="list",
    may="read",
    subtree=("under", "past"),
)

UPDATE: Final = Operation(
    "update",
    "mesh.features.tree.handlers:update",
    (
        _NODES,
        Argument("title", help="A new title."),
        Argument("status", option="-s/--status", help="A new status."),
        *_FIELDS,
        Argument("remove_label", "texts", default=(), value="LABEL", help="Repeatable."),
        Argument("remove_assignee", "texts", default=(), value="WHO", help="Repeatable."),
        Argument("append", value="TEXT", help="Add a paragraph to the description."),
        Argument("under", option=_UNDER_OPTIONS, value="ITEM", help="Move it below this item."),
        _SET,
        Argument(
            "add", "pairs", default=(), value="SET=VALUE", help="A member, or a counter's amount."
        ),
        Argument("remove", "pairs", default=(), value="SET=VALUE", help="A member; repeatable."),
        Argument(
            "local", "flag", default=False, help="Coalesce with later ones before it spreads."
        ),
        Argument(
            "expect",
            "pairs",
            default=(),
            option="--if",
            value="FIELD=VALUE",
            help="Only if it is so: of a field about which voters decide.",
        ),
    ),
    effect="write",
    help="Change an item's fields.",
    text="Example: `mesh update 4ozx -p 0 -l urgent`. An empty VALUE unsets a field. "
    "--local writes are durable and visible here at once, and are coalesced for some seconds "
    "before they spread: for progress that is reported often. `mesh levels` says which fields "
    "voters decide about.",
    answer="the Worknode",
    needs="WRITE",
    errors=(
        _MISSING,
        (4, "somebody else has changed a field about which voters decide"),
        _DENIED,
        (7, "no majority of them is there"),
    ),
    may="work",
    subtree=("node", "under"),
)

_COMMENT: Final = Operation(
    "comment",
    "mesh.features.tree.handlers:comment",
    (_NODE, Argument("text", place="TEXT", file="text", help="What to say.")),
    effect="write",
    acts=True,
    help="Say something about a Worknode, for all to read.",
    text="`mesh show` has the comments.",
    answer="the Worknode",
    needs="COMMENT",
    errors=(_MISSING, _DENIED),
    may="work",
    subtree=("node",),
)

_MOVE: Final = Operation(
    "move",
    "mesh.features.tree.handlers:move",
    (
        _NODES,
        Argument(
            "under", required=True, option=_UNDER_OPTIONS, value="ITEM", help="Its new parent."
        ),
    ),
    effect="write",
    help="Put a Worknode under another.",
    text="All below it goes with it.",
    answer="the Worknode",
    needs="WRITE",
    errors=(_MISSING, (5, "it is the root, or the move would make a circle"), _DENIED),
    may="work",
    subtree=("node", "under"),
)

ARCHIVE: Final = Operation(
    "archive",
    "mesh.features.tree.handlers:archive",
    (_NODES,),
    effect="write",
    help="Take a Worknode out of the tree; it is kept.",
    text="All below it goes with it. `mesh unarchive` restores it.",
    answer="the Worknode",
    needs="ARCHIVE",
    errors=(_MISSING, (5, "it is the root"), _DENIED),
    may="work",
    subtree=("node",),
)

_HISTORY: Final = Operation(
    "history",
    "mesh.features.access.history:history",
    (
        _NODE,
        Argument(
            "limit", "int", default=100, least=1, most=ENTRIES_MAX, help="The last so many entries."
        ),
    ),
    effect="read",
    help="Everything that was written to a Worknode.",
    text="It comes from the signed log: also what another write has overtaken, and what does not "
    "count, with the reason.",
    answer="a list of `at, by, session, session_name, entry, counts, reason, did, field, value`, "
    "and `text` of results",
    errors=(_MISSING,),
    may="read",
    subtree=("node",),
)

_ORDER: Final = Operation(
    "order",
    "mesh.features.access.causal_order:order",
    (
        Argument("first", required=True, place="FIRST", help="A Worknode, or an entry's id."),
        Argument("second", required=True, place="SECOND", help="Likewise."),
    ),
    effect="read",
    help="Which of two writes had seen the other.",
    text="Of a Worknode it is the last write. No clock plays a part: `before` means that whoever "
    "wrote the second had the first already, `concurrent` that neither knew of the other.",
    answer="`order` (before, after, same, concurrent), `first` and `second`: `entry, at, by`",
    errors=(_MISSING,),
    may="read",
)

_EXPORT: Final = Operation(
    "export",
    "mesh.features.query.export:export",
    (
        Argument("node", place="NODE", help="This one and all below it. Default: everything."),
        Argument(
            "format",
            default="jsonl",
            choices=("jsonl", "csv", "md"),
            help="JSON lines, a table for spreadsheets, or an outline in Markdown.",
        ),
    ),
    effect="read",
    is_by_hand=True,
    help="Print all that there is, for other programs.",
    text="A line of JSON is what `mesh show --json` says of one. No title becomes a formula in a "
    "spreadsheet, or markup in an outline.",
    answer="`count, text`",
    errors=(_MISSING,),
    may="read",
)

_WATCH: Final = Operation(
    "watch",
    "mesh.features.events.watch:watch",
    (
        Argument("node", place="NODE", help="Only what happens there and below."),
        Argument("cursor", "int", least=0, help="Go on after this event."),
        Argument(
            "types",
            "texts",
            default=(),
            choices=EVENT_TYPES,
            option="--type",
            value="T",
            help="Only of this type; repeatable.",
        ),
        Argument("limit", "int", least=1, help="End after so many."),
        Argument(
            "outside",
            "flag",
            default=False,
            help="Of swarms below only what their membranes let pass.",
        ),
        Argument(
            "marks",
            "flag",
            default=False,
            is_typed=False,
            help="Say at first, and when nothing happens, how far it is: `type` is `mark`.",
        ),
    ),
    is_stream=True,
    help="What happens, as it happens.",
    text="At NODE and below, or everywhere, until interrupted.",
    answer="a stream of `type, cursor, at, hlc, by, session, node, short, title, data`",
    errors=(_MISSING, (5, "the node is not running"), (7, "the node has stopped")),
    may="read",
    subtree=("node",),
)

FAMILY: Final = Family(
    "worknodes",
    "Worknodes",
    (
        _CREATE,
        _SHOW,
        _LIST,
        _TREE,
        _SEARCH,
        UPDATE,
        _COMMENT,
        _MOVE,
        ARCHIVE,
        _HISTORY,
        _ORDER,
        _EXPORT,
        _WATCH,
    ),
)
