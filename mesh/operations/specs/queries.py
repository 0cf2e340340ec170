"""Rows: operations that ask about many Worknodes at once."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation
from mesh.operations.specs.worknodes import LISTED

_REPORT: Final = Operation(
    "report",
    "mesh.features.query.reports:report",
    (
        Argument("node", place="NODE", help="Of what stands below it. Default: everything."),
        Argument("since", value="DAY", help="What was finished since: 'this week', 7d, a date."),
        Argument("until", value="DAY", help="And until. Default: now."),
    ),
    effect="read",
    help="Summarize the work in a subtree and who did it.",
    answer="`of, since, until, tasks, percent, by_status, finished, by, estimate_s, took_s, sums, "
    "usage, last`; `by` is a list of `who, is_agent, finished, took_s`",
    errors=((3, "no such Worknode"),),
    may="read",
)

_SQL: Final = Operation(
    "sql",
    "mesh.features.query.sql:sql",
    (
        Argument("query", place="QUERY", help="One SELECT."),
        Argument("save", value="FILE", help="Keep the tables in a new file, for other tools."),
    ),
    effect="read",
    is_by_hand=True,
    help="Ask in SQL.",
    text="Of a copy that is made for the question. Tables: worknodes, tasks, fields, comments, "
    "links.",
    answer="`columns, rows`, with --save `file, worknodes`",
    errors=((2, "SQLite refuses it"), (4, "the file exists"), (7, "it took too long")),
)

_NAME: Final = Argument("name", required=True, place="NAME", help="What it is called.")
_ASKED: Final = {argument.name: argument for argument in LISTED}

_VIEW_SAVE: Final = Operation(
    "view_save",
    "mesh.features.query.saved_views:save",
    (_NAME, *(_ASKED[name] for name in ("where", "sort", "fields", "under"))),
    effect="write",
    help="Keep a question for everybody, under a name.",
    text="A name that there is gets the new question.",
    answer="`id, name, where, sort, fields, below`",
    needs="WRITE",
    errors=((2, "the question cannot be read"), (6, "the grant does not cover it")),
)

_VIEW_SHOW: Final = Operation(
    "view_show",
    "mesh.features.query.saved_views:show",
    (_NAME, _ASKED["past"], _ASKED["limit"]),
    effect="read",
    help="The Worknodes of a kept question.",
    answer="as `list`",
    errors=((3, "no such view"),),
)

_VIEW_LIST: Final = Operation(
    "view_list",
    "mesh.features.query.saved_views:views",
    (_ASKED["limit"],),
    effect="read",
    help="The questions that are kept.",
    answer="a list of `id, name, where, sort, fields, below`",
)

FAMILY: Final = Family(
    "queries",
    "Questions",
    (_REPORT, _VIEW_SAVE, _VIEW_SHOW, _VIEW_LIST, _SQL),
    groups=(("view", "Questions that have a name."),),
)
