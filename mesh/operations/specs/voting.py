"""Rows: operations on those who decide what must not happen twice."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

_WHO: Final = Argument("who", required=True, place="NODE", help="Its name, or how its id begins.")
_UNDER: Final = Argument("under", value="NODE", help="For what stands below it. Default: all.")
_ANSWER: Final = (
    "`under, voters, term, can_decide`; `voters` is a list of `node_id, name, heard, leads`"
)
_STAY: Final = (
    f"{_ANSWER}; `stay`: how many open tasks their earlier voters go on to decide about, since "
    "somebody holds them, or too few of those voters are here; `fields`: the levels whose fields "
    "they go on to decide about, a list of `field, level`"
)
_LEVELS: Final = "a list of `field, level, under, decided_by, can_decide, as_named`"

FAMILY: Final = Family(
    "voting",
    "Decisions by a majority",
    (
        Operation(
            "voters_add",
            "mesh.features.voting.voters:add",
            (_WHO, _UNDER),
            effect="write",
            help="Let a node vote on exclusive tasks.",
            text="Three are enough; with three one may be away, with five two. Open tasks that "
            "nobody holds follow, while most of their voters are here. Said again, it passes on "
            "those that could not.",
            answer=_STAY,
            needs="ADMIN",
            errors=((3, "no such node"), (5, "as many vote already as may"), (6, "no right to")),
        ),
        Operation(
            "voters_remove",
            "mesh.features.voting.voters:remove",
            (_WHO, _UNDER),
            effect="write",
            help="Take a node off the voters of exclusive tasks.",
            text="Open tasks follow, as with `add`. Add the one that takes its place first.",
            answer=_STAY,
            needs="ADMIN",
            errors=((3, "it does not vote there"), (6, "no right to")),
        ),
        Operation(
            "voters_list",
            "mesh.features.voting.voters:voters",
            (_UNDER,),
            effect="read",
            help="Who votes, who leads, and whether anything can be decided now.",
            answer=_ANSWER,
        ),
        Operation(
            "levels_set",
            "mesh.features.voting.levels:levels_set",
            (
                Argument(
                    "field",
                    required=True,
                    place="FIELD",
                    help="`release.live`: of one kind; `live`: of all.",
                ),
                Argument(
                    "level",
                    required=True,
                    place="LEVEL",
                    choices=("local", "eventual", "consensus", "auto"),
                    help="How sure a value is to be before it stands.",
                ),
                _UNDER,
            ),
            effect="write",
            help="Say how a field is written: at once, or when voters have decided.",
            text="`consensus`: of two who change it at once one is told that he was late. `local`: "
            "seen here at once, by others some seconds later. `eventual` is the usual one; `auto` "
            "asks voters while writers often get in each other's way.",
            answer=_LEVELS,
            needs="ADMIN",
            errors=((5, "nobody is named who could decide"), (6, "no right to")),
        ),
        Operation(
            "levels_list",
            "mesh.features.voting.levels:levels_list",
            (_UNDER,),
            effect="read",
            help="Fields that are not written as usual, and who decides about them.",
            answer=_LEVELS,
        ),
    ),
    groups=(
        ("voters", "Who decides about exclusive tasks."),
        ("levels", "How sure a field's value is to be before it stands."),
    ),
)
