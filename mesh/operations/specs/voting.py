"""Rows: operations on those who decide what must not happen twice."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

_WHO: Final = Argument("who", required=True, place="NODE", help="Its name, or how its id begins.")
_UNDER: Final = Argument("under", value="NODE", help="For what stands below it. Default: all.")
_OTHERS: Final = Argument("others", "texts", default=(), place="NODE…", help="More nodes.")
_ANSWER: Final = (
    "`under, voters, term, can_decide, stuck, stuck_count`; `voters` is a list of `node_id, name, "
    "heard, leads, abstains`; `stuck` lists the first exclusive tasks that wait for absent nodes: "
    "`id, short, title, cause, waits_for`"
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
            (_WHO, _OTHERS, _UNDER),
            effect="write",
            help="Add nodes to the voters of exclusive tasks.",
            text="Three are enough; with three one may be away, with five two. Open tasks that "
            "nobody holds follow, while most of their voters are here. Said again, it passes on "
            "those that could not.",
            answer=_STAY,
            needs="ADMIN",
            errors=(
                (3, "no such node"),
                (5, "too many voters, or the node cannot vote"),
                (6, "no right to"),
            ),
        ),
        Operation(
            "voters_remove",
            "mesh.features.voting.voters:remove",
            (_WHO, _OTHERS, _UNDER),
            effect="write",
            help="Remove nodes from the voters of exclusive tasks.",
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
            help="List the voters, whether they can decide, and stuck exclusive tasks.",
            answer=_ANSWER,
        ),
        Operation(
            "voters_recover",
            "mesh.features.voting.recovery:recover",
            (Argument("node", required=True, place="TASK", is_several=True, help="A stuck task."),),
            effect="write",
            help="Recover an exclusive task whose holder or voters are permanently gone.",
            text="The task may then run twice. An absent holder's claim is released. If the voters "
            "have no majority, or gave a permit to a node that vanished before claiming, the task "
            "is cancelled and a successor inherits its fields, subtasks and dependants. If the "
            "subtree's voters have no majority, the absent ones are removed.",
            answer="`task, action, successor, removed_voters, warning`; `action` is `released` or "
            "`replaced`",
            needs="ADMIN",
            errors=((5, "the task is not exclusive, or not stuck"), (6, "ADMIN is missing")),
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
