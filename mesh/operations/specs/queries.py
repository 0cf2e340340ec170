"""Operation specs for reports, saved views and SQL."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation
from mesh.operations.specs.worknodes import LISTED

_REPORT: Final = Operation(
    "report",
    "mesh.features.reporting.handlers:report",
    (
        Argument("node", place="ITEM", help="Report on this subtree. Default: everything."),
        Argument("since", value="DAY", help="Start of the period: 'this week', 7d, a date."),
        Argument("until", value="DAY", help="End of the period. Default: now."),
        Argument(
            "queue",
            "flag",
            default=False,
            help="Show the merge queues instead: order, who checks what, and the target's state.",
        ),
    ),
    effect="read",
    help="Show what needs a person, what was finished and landed, and what it cost.",
    answer="`of, since, until, tasks, percent, by_status, finished, by, estimate_s, took_s, sums, "
    "usage, last, failed, causes, landings, flagged, returned`, or with --queue `of, queues`; "
    "`by` is a list of `who, is_agent, finished, took_s`; the tasks in "
    "`last` have `by, at, took_s, landed_on, landing, flags`, and those in `failed` a "
    "`reason`",
    errors=((3, "no such item"),),
    may="read",
)

_SQL: Final = Operation(
    "sql",
    "mesh.features.query.sql:sql",
    (
        Argument("query", place="QUERY", help="A SELECT statement."),
        Argument("save", value="FILE", help="Save all queryable tables to a new SQLite file."),
    ),
    effect="read",
    has_custom_command=True,
    help="Run a read-only SQL query.",
    text="The query runs on a temporary copy with the tables worknodes, tasks, fields, comments "
    "and links. Example: `mesh sql 'SELECT status, count(*) FROM tasks GROUP BY status'`.",
    answer="`columns, rows`, with --save `file, worknodes`",
    errors=((2, "SQLite rejected the query"), (4, "the file exists"), (7, "the query timed out")),
)

_NAME: Final = Argument("name", required=True, place="NAME", help="The name of the saved query.")
_LIST_ARGUMENTS: Final = {argument.name: argument for argument in LISTED}

_VIEW_SAVE: Final = Operation(
    "view_save",
    "mesh.features.query.saved_views:save",
    (_NAME, *(_LIST_ARGUMENTS[name] for name in ("where", "sort", "fields", "under"))),
    effect="write",
    help="Save a query under a name, for all members.",
    text="An existing view with that name is replaced.",
    answer="`id, name, where, sort, fields, below`",
    needs="WRITE",
    errors=((2, "the query is invalid"), (6, "permission denied")),
)

_VIEW_SHOW: Final = Operation(
    "view_show",
    "mesh.features.query.saved_views:show",
    (_NAME, _LIST_ARGUMENTS["past"], _LIST_ARGUMENTS["limit"]),
    effect="read",
    help="Run a saved query.",
    answer="as `list`",
    errors=((3, "no such view"),),
)

_VIEW_LIST: Final = Operation(
    "view_list",
    "mesh.features.query.saved_views:views",
    (_LIST_ARGUMENTS["limit"],),
    effect="read",
    help="List the saved queries.",
    answer="a list of `id, name, where, sort, fields, below`",
)

FAMILY: Final = Family(
    "queries",
    "Reports and queries",
    (_REPORT, _VIEW_SAVE, _VIEW_SHOW, _VIEW_LIST, _SQL),
    groups=(("view", "Manage saved queries."),),
)
