"""
Drills: deliberately seeded bugs, each of which the simulator must find.

A drill patches one place in the product or the simulated driver for the duration of a `with` block;
the production code contains no hooks for it. It names the simulation to run and the checkers that
may find the bug first. A checker that misses its drill is ineffective.

`python -m simulations drill` measures the seeds and time needed to find each.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from typing import Final

import click
from attrs import evolve, frozen

from mesh.replica.state.authorize import VALID
from simulations import bugs
from simulations.bugs import always_return, plant
from simulations.run import Plan, simulate
from simulations.strike import SECOND_US, Strike
from simulations.workload import Load

#: A failed assertion in the product also counts as finding the bug.
ASSERTION: Final = "assertion"

_CALM: Final = Plan(scenario="drill", nodes=4, minutes=1.0, strikes=())
_KILLS: Final = Plan(scenario="drill", nodes=4, minutes=2.0, faults=("kill",), all_kinds=True)
#: A partition into halves, while an intruder forks its log.
_SPLIT: Final = Strike(12 * SECOND_US, 40 * SECOND_US, "halves", (0, 1))
#: Agents that claim tasks, with a new task every ten seconds.
_WITH_AGENTS: Final = evolve(
    _CALM, load=Load(0.03, 0.05, {"create": 1}, {"append": 1}, intruders=0, agents=3, work_s=10.0)
)

#: Two hosts with heartbeats.
_PAIR: Final = evolve(_WITH_AGENTS, nodes=2, minutes=2.5)

#: Hosts fetch files while links are reset.
_FETCHING: Final = evolve(
    _KILLS,
    nodes=5,
    minutes=1.0,
    faults=("reset",),
    overlay="tree",
    load=Load(0, 0, intruders=0, files=3),
)

#: Four idle agents, and more tasks in one region than they can run at once.
_HELPING: Final = evolve(
    _CALM,
    minutes=3.0,
    latency="wan",
    regions=("us-east", "eu"),
    load=Load(0, 0, intruders=0, regional_agents=2, tasks=(("us-east", 10),), work_s=90.0),
)
#: Idle agents want the same few tasks, on a network that sometimes delays a claim. More than
#: two nodes would give each other a head start.
_SLOW_RACE: Final = evolve(
    _CALM,
    nodes=2,
    latency="heavy-tail",
    regions=("eu",),
    load=Load(0, 0, intruders=0, regional_agents=30, tasks=(("eu", 30),), work_s=10.0),
)
#: The same, but the helpers need a grant first.
_DELEGATION: Final = evolve(_HELPING, minutes=2.0, load=evolve(_HELPING.load, is_confined=True))
#: Three hosts that prune about four times, while one of them is away.
_PRUNING: Final = evolve(_CALM, nodes=3, minutes=0.6, load=Load(0, 0, intruders=0, prune_every_s=8))
_HOLDING: Final = evolve(_CALM, minutes=0.2, load=Load(intruders=0, holds=True))
_SEEDS_MAX = 10_000


def _attack(kind: str) -> Strike:
    """Schedule a Byzantine attack of this *kind* by host 2, lasting 50 simulated seconds."""
    return Strike(5 * SECOND_US, 50 * SECOND_US, kind, (2,))


@frozen
class Drill:
    """A seeded bug, and the run and checkers that should detect it."""

    about: str
    plant: Callable[[], AbstractContextManager[None]]
    plan: Plan
    #: The checkers that may find it first.
    found_by: tuple[str, ...]
    #: A seed that finds it, for the quick tests.
    seed: int = 0


@frozen
class Finding:
    """The detection of an injected bug: the run's random seed, the checker and its message."""

    seed: int
    checker: str
    what: str


def hunt(drill: Drill, seeds: Iterable[int]) -> Finding | None:
    """
    Inject a known bug, and simulate with each of *seeds* until an invariant fails.

    Returns the first detection, or None if no run detects the bug.
    """
    with drill.plant():
        for seed in seeds:
            try:
                violations = simulate(evolve(drill.plan, seed=seed)).violations
            except AssertionError as error:
                return Finding(seed, ASSERTION, str(error))
            if violations:
                checker, _, what = violations[0].partition(": ")
                return Finding(seed, checker, what)
    return None


DRILLS: Final[dict[str, Drill]] = {
    "refold skipped": Drill(
        "applied entries are not reverted when their log forks (`mesh.replica.state.fold`)",
        plant("mesh.replica.state.fold:Fold", "fold_again", always_return(None)),
        evolve(_CALM, load=Load(forks=True)),
        ("agreement", "authority", "exactly once"),
    ),
    "deferred forgotten": Drill(
        "entries buffered behind a gap are never retried (`mesh.replica.admission`)",
        plant("mesh.replica.admission:Admission", "_next_in_lane", always_return([])),
        evolve(_KILLS, faults=("reorder", "drop", "isolated")),
        ("convergence",),
        seed=2,
    ),
    "sync forgotten": Drill(
        "commits are acknowledged before the fsync (`simulations.disk`, for the driver's store)",
        bugs.skips_fsync,
        _KILLS,
        ("acknowledged", "durability", "no fork", "stamps", "causal order", "convergence"),
    ),
    "answered first": Drill(
        "replies and messages leave before the commit (`simulations.host`, for the driver)",
        plant("simulations.host:Host", "_finish_batch", bugs.replies_before_commit),
        _CALM,
        ("acknowledged", "durability"),
    ),
    "no heads": Drill(
        "logs are compared by length only, not by their last hash (`capability.frontier`)",
        bugs.without_heads,
        evolve(_CALM, strikes=(_SPLIT,), load=Load(forks=True)),
        ("agreement",),
    ),
    "all covered": Drill(
        "operations are applied without checking the grant (`mesh.replica.state.authorize`)",
        plant("mesh.replica.state.fold", "authorize_op", always_return(VALID)),
        _CALM,
        ("authority",),
    ),
    "no redial": Drill(
        "a peer is forgotten when its connection closes (`mesh.gossip.membership`)",
        plant("mesh.gossip.membership:Membership", "_closed", bugs.forgets_closed),
        evolve(_KILLS, faults=("halves", "isolated")),
        ("convergence",),
    ),
    "rows sealed twice": Drill(
        "buffered writes stay buffered after they are signed (`mesh.replica.write.pending`)",
        plant("mesh.replica.write.pending:PendingRows", "drain", bugs.keeps_rows),
        _CALM,
        ("exactly once", "acknowledged"),
    ),
    "draft sent": Drill(
        "peers get an entry without the held writes that it has here (`mesh.replica.write.writer`)",
        plant("mesh.replica.write.writer:Writer", "seal", bugs.sends_draft),
        _HOLDING,
        ("no fork",),
    ),
    "held too long": Drill(
        "a held write waits as long as any buffered one (`mesh.replica.write.pending`)",
        plant("mesh.replica.write.pending:PendingRows", "hold", bugs.holds_too_long),
        _HOLDING,
        ("brief holds",),
    ),
    "always in sync": Drill(
        "every peer is reported as in sync (`mesh.gossip.session`)",
        plant("mesh.gossip.session:Session", "status", bugs.always_equal),
        _CALM,
        ("in sync",),
        seed=1,
    ),
    "stamps come again": Drill(
        "start-up ignores the node's own timestamps (`mesh.replica.state.entry_store`)",
        plant("mesh.replica.state.entry_store:EntryStore", "observe", bugs.forgets_own_stamps),
        evolve(_KILLS, faults=("kill", "step"), load=Load(eventual_per_s=1.0)),
        # The log itself rejects an entry whose timestamp is not later.
        (ASSERTION, "stamps"),
    ),
    "cycles": Drill(
        "moves are not checked for cycles (`crdt.tree`)",
        plant("crdt.tree:MovableTree", "_reaches", always_return(value=False)),
        evolve(_CALM, load=Load(eventual_per_s=1.0, eventual={"create": 1, "move": 4})),
        ("tree",),
    ),
    "old ancestors": Drill(
        "cached ancestors outlast a move (`mesh.worknode.state.inheritance`)",
        plant("mesh.worknode.state.inheritance:Inheritance", "forget", always_return(None)),
        evolve(_CALM, load=Load(eventual_per_s=1.0, eventual={"create": 1, "move": 4})),
        ("tree",),
    ),
    "old grants": Drill(
        "cached grants outlast a change of rights (`mesh.replica.write.session_grants`)",
        plant("capability.ledger:Ledger", "authority_version", lambda _original: 0),
        _WITH_AGENTS,
        ("authority",),
    ),
    "what waited is not written": Drill(
        "entries buffered behind a gap are applied but not stored (`mesh.replica.admission`)",
        plant("mesh.replica.admission:Admission", "_admit", bugs.drops_buffered_entries),
        evolve(_KILLS, faults=("reorder", "drop", "isolated")),
        ("causal order", ASSERTION),
        seed=2,
    ),
    "repaired in haste": Drill(
        "a repaired node writes after asking only one peer (`mesh.replica.repair.recovery`)",
        plant("mesh.replica.repair.recovery:Recovery", "absent", always_return([])),
        evolve(_KILLS, faults=("damage", "isolated", "halves")),
        # On a disk with both branches, one entry does not follow its predecessor, and buffered
        # writes that were already signed are signed again.
        ("no fork", "causal order", "exactly once"),
        seed=2,
    ),
    "repaired and alone": Drill(
        "a repaired node writes without asking any peer (`mesh.replica.repair.recovery`)",
        plant("mesh.replica.repair.recovery:Recovery", "is_over", always_return(value=True)),
        evolve(_KILLS, faults=("damage", "isolated", "halves")),
        ("no fork", "acknowledged", "exactly once", "convergence", ASSERTION),
        seed=1,
    ),
    "rows in haste": Drill(
        "buffered writes found at start-up are signed without asking any peer"
        " (`mesh.replica.repair.startup_rows`)",
        plant("mesh.replica.repair.startup_rows:StartupRows", "load", bugs.releases_rows),
        evolve(_KILLS, faults=("put_back",)),
        ("exactly once",),
    ),
    "rows said again": Drill(
        "buffered writes found at start-up are signed again although the log has them"
        " (`mesh.replica.repair.startup_rows`)",
        plant("mesh.replica.repair.startup_rows:StartupRows", "without_sealed", bugs.keeps_body),
        evolve(
            _KILLS,
            minutes=3.0,
            faults=("put_back", "isolated", "kill", "power_loss", "halves", "damage", "step"),
            overlay="drawn",
        ),
        ("exactly once",),
        seed=4,
    ),
    "no mark": Drill(
        "a node sends its entries without recording them as sent (`mesh.engine.engine`)",
        plant("mesh.engine.engine:Engine", "_mark_sent", always_return([])),
        _CALM,
        ("durability",),
    ),
    "nothing parked": Drill(
        "future-dated entries are applied immediately (`mesh.replica.state.entry_store`)",
        plant("mesh.replica.state.entry_store:EntryStore", "observe", bugs.parks_nothing),
        evolve(_CALM, nodes=5, strikes=(_attack("future"),)),
        ("stamps",),
    ),
    "nothing forgotten": Drill(
        "the broadcast state of a connection grows without limit (`mesh.gossip.tree`)",
        plant("mesh.gossip.tree", "put_newest", bugs.never_evicts),
        evolve(_CALM, nodes=5, strikes=(_attack("floods"),)),
        ("bounds",),
    ),
    "link forgotten": Drill(
        "a reconnected peer receives no pushes (`mesh.gossip.broadcast`)",
        plant("mesh.gossip.broadcast:Broadcast", "ready", bugs.ready_once),
        evolve(_KILLS, faults=("reset",)),
        ("push",),
    ),
    "told by one link": Drill(
        "new entries are announced to only one peer (`mesh.gossip.broadcast`)",
        plant("mesh.gossip.broadcast", "haves", bugs.announces_on_one_link),
        _CALM,
        ("push",),
    ),
    "one witness": Drill(
        "an entry omits heads that only one other log names (`mesh.replica.state.causality`)",
        plant("mesh.replica.state.causality", "WITNESSES_MIN", lambda _original: 1),
        evolve(_CALM, nodes=20, overlay="tree", load=Load(0.3, 0, intruders=0)),
        ("heads",),
    ),
    "always dials": Drill(
        "workers of a hub keep dialling each other (`mesh.gossip.undialable`)",
        plant("mesh.gossip.targets:Target", "note_heard", always_return(None)),
        evolve(_CALM, nodes=3, minutes=0.2, overlay="hub", load=Load(0.1, 0, intruders=0)),
        ("settled links",),
    ),
    "deaf to grafts": Drill(
        "requests for announced entries are ignored (`mesh.gossip.broadcast`)",
        plant("mesh.gossip.broadcast:Broadcast", "_on_graft", always_return([])),
        evolve(_KILLS, faults=("reset", "pair", "drop")),
        ("push",),
        seed=1,
    ),
    "deaf to stamps": Drill(
        "the clock ignores other nodes' timestamps (`mesh.replica.state.entry_store`)",
        plant("mesh.replica.state.entry_store:EntryStore", "observe", bugs.ignores_remote_stamps),
        evolve(_KILLS, faults=("step",)),
        # A write whose timestamp is too low can also lose to the value that it replaces.
        ("stamps", "read your writes"),
    ),
    "removals remove nothing": Drill(
        "removals have no effect on any host (`mesh.worknode.state.store`)",
        plant("mesh.worknode.state.store:Store", "kill", always_return(None)),
        _CALM,
        ("read your writes",),
        seed=6,
    ),
    "rows in the way": Drill(
        "a write overtakes earlier buffered writes (`mesh.replica.write.writer`)",
        plant("mesh.replica.write.writer:Writer", "_overlays", always_return(value=False)),
        evolve(_CALM, load=Load(eventual_per_s=1.0).in_bursts(8)),
        ("read your writes",),
        seed=4,
    ),
    "woken in silence": Drill(
        "operations that arrived before their item emit no events (`mesh.replica.state.fold`)",
        plant("mesh.replica.state.fold:Fold", "_wake", bugs.wakes_without_events),
        evolve(_CALM, strikes=(_SPLIT,), load=Load(eventual_per_s=0.5)),
        ("events",),
        seed=29,
    ),
    "grants without end": Drill(
        "writes under an expired grant are valid (`capability.validation`)",
        plant("capability.validation:Validator", "granted", bugs.ignores_expiry),
        evolve(_CALM, load=Load(grant_s=20.0)),
        ("authority",),
    ),
    "taken back in silence": Drill(
        "writes reverted by a fork emit no events (`mesh.replica.state.fold`)",
        plant("mesh.replica.state.fold:Fold", "fold_due", bugs.reverts_without_events),
        # A low write rate, so that the reverted values are rarely overwritten.
        evolve(_CALM, load=Load(0.02, 0.02, forks=True)),
        ("events",),
        seed=17,
    ),
    "steps as they come": Drill(
        "a late claim is applied out of order (`mesh.worknode.state.task_state`)",
        plant("mesh.worknode.state.task_state:TaskState", "follows", always_return(value=True)),
        evolve(_WITH_AGENTS, strikes=(_SPLIT,)),
        ("one course",),
    ),
    "words know everything": Drill(
        "a status write undoes a result that it had not seen (`mesh.worknode.state.task_state`)",
        plant("mesh.worknode.state.task_state:TaskState", "_cites", bugs.assumes_all_cited),
        evolve(_WITH_AGENTS, strikes=(_SPLIT,)),
        ("reopened knowingly",),
        seed=1,
    ),
    "old work counts": Drill(
        "work claimed before a reopening completes the task (`mesh.worknode.state.task_state`)",
        plant("mesh.worknode.state.task_state:TaskState", "_is_new", always_return(value=True)),
        evolve(_WITH_AGENTS, strikes=(_SPLIT,)),
        ("new work",),
        seed=29,
    ),
    "one result is enough": Drill(
        "losing results are discarded (`mesh.worknode.state.task_state`)",
        plant("mesh.worknode.state.task_state:TaskState", "_result", bugs.drops_alternates),
        evolve(_WITH_AGENTS, strikes=(_SPLIT,)),
        ("results kept",),
    ),
    "held for ever": Drill(
        "a task is never taken over (`mesh.worknode.state.task_state`)",
        plant("mesh.worknode.state.task_state:TaskState", "_claim", bugs.never_takes_over),
        _WITH_AGENTS,
        ("claimable",),
    ),
    "equal tokens": Drill(
        "concurrent claims get the same fencing token (`mesh.worknode.state.task_state`)",
        plant(
            "mesh.worknode.state.task_state",
            "token_of",
            lambda _: lambda claim, _: f"{claim.attempt:040x}",
        ),
        evolve(_WITH_AGENTS, strikes=(_SPLIT,)),
        ("tokens",),
        seed=8,
    ),
    "kept in mind": Drill(
        "a lost claim is not released (`mesh.replica.replica`)",
        plant("mesh.replica.replica", "release_dead_claims", always_return([])),
        _WITH_AGENTS,
        ("told to stop",),
    ),
    "words cite nothing": Drill(
        "a status write does not refer to the results it overrides (`mesh.replica.write.task_ops`)",
        plant("mesh.replica.write.task_ops:TaskOpPlanner", "status_write", bugs.cites_nothing),
        _WITH_AGENTS,
        ("read your writes",),
    ),
    "nobody helps": Drill(
        "idle agents never help another region (`mesh.swarm.offers`)",
        plant("mesh.swarm.offers:Offers", "best", bugs.never_helps),
        evolve(_HELPING, minutes=4.0, regions=("us-east", "eu")),
        ("no idle agents",),
    ),
    "all want the same": Drill(
        "all helpers choose the same task, and none waits (`mesh.swarm.regions`)",
        plant("mesh.swarm.regions", "weight", always_return(b"")),
        evolve(
            _HELPING,
            nodes=6,
            minutes=2.0,
            regions=("us-east", "us-west", "eu"),
            load=evolve(_HELPING.load, regional_agents=5, tasks=(("us-east", 40),), work_s=10.0),
        ),
        ("few lost claims", "started once"),
        seed=1,
    ),
    "shares forgotten": Drill(
        "machines that are apart take the same tasks (`mesh.engine.claimants`)",
        plant("mesh.engine.claimants:Claimants", "shares", always_return(None)),
        evolve(
            _HELPING,
            regions=("eu",),
            strikes=(Strike(50 * SECOND_US, 120 * SECOND_US, "halves", (0, 1)),),
            load=evolve(_HELPING.load, regional_agents=1, tasks=(("eu", 120),), work_s=10.0),
        ),
        ("shares kept",),
    ),
    "absences ignored": Drill(
        "a side whose share has run out takes the other's (`mesh.engine.absences`)",
        plant("mesh.engine.absences:Absences", "reserved", always_return(None)),
        evolve(
            _HELPING,
            regions=("eu",),
            strikes=(Strike(40 * SECOND_US, 120 * SECOND_US, "halves", (0, 1)),),
            load=evolve(_HELPING.load, tasks=(("eu", 40),), work_s=10.0, is_shared=True),
        ),
        ("paid once",),
    ),
    "shares ignore regions": Drill(
        "with `share_by=region`, shares still go by hash alone (`mesh.engine.absences`)",
        plant(
            "mesh.worknode.backlog.settings:Settings", "is_shared_by_region", always_return(False)
        ),
        evolve(
            _HELPING,
            strikes=(Strike(40 * SECOND_US, 120 * SECOND_US, "halves", (0, 2)),),
            load=evolve(
                _HELPING.load,
                tasks=(("eu", 40),),
                work_s=10.0,
                is_shared=True,
                is_shared_by_region=True,
            ),
        ),
        ("kept in region",),
    ),
    "progress not gossiped": Drill(
        "task progress reaches peers only through the log (`mesh.swarm.progress`)",
        plant("mesh.swarm.progress:Progress", "handle", always_return([])),
        evolve(_HELPING, minutes=1.0, load=evolve(_HELPING.load, work_s=20.0, reports=True)),
        ("fresh progress",),
    ),
    "started unconfirmed": Drill(
        "work starts before the peers have seen the claim (`mesh.swarm.confirmations`)",
        plant("mesh.swarm.confirmations:Confirmations", "confirm", bugs.confirms_at_once),
        _SLOW_RACE,
        ("started once",),
    ),
    "unlinked nodes not asked": Drill(
        "claims are confirmed only by nodes that have a link (`mesh.swarm.confirmations`)",
        plant("mesh.swarm.heartbeats:Beats", "indirect_links", always_return({})),
        evolve(_SLOW_RACE, nodes=3, overlay="tree"),
        ("started once",),
        seed=3,
    ),
    "lent without opt-in": Drill(
        "a helper's grant covers the whole mesh (`mesh.swarm.delegation`)",
        plant("mesh.swarm.delegation:Permissions", "offer", bugs.grants_root),
        _DELEGATION,
        ("helper grants",),
    ),
    "never lent": Drill(
        "a node that reports idle agents never gets a grant to help (`mesh.swarm.delegation`)",
        plant("mesh.swarm.delegation:Delegation", "_is_needed", always_return(value=False)),
        _DELEGATION,
        ("helper grants",),
    ),
    "hash ignored": Drill(
        "a download with the wrong hash is reported as complete (`mesh.transfer.client`)",
        plant(
            "mesh.transfer.client:Client",
            "range_stored",
            lambda original: (
                lambda client, result, now: original(
                    client, evolve(result, is_complete=result.is_complete or result.is_corrupt), now
                )
            ),
        ),
        _FETCHING,
        ("files",),
    ),
    "no relay": Drill(
        "a search for a file is not forwarded (`mesh.transfer.server`)",
        plant(
            "mesh.transfer.server:Server",
            "locate",
            lambda original: (
                lambda server, locate, now: original(server, evolve(locate, hops=1), now)
            ),
        ),
        _FETCHING,
        ("files",),
    ),
    "taken from the living": Drill(
        "every claim's lease appears expired (`mesh.swarm.heartbeats`)",
        bugs.expires_live_leases,
        evolve(_HELPING, load=evolve(_HELPING.load, tasks=(("us-east", 6),))),
        ("timely takeovers",),
    ),
    "claims while behind": Drill(
        "a node counts as caught up once it has its peer's rows (`mesh.gossip.catch_up`)",
        plant("mesh.gossip.catch_up:CatchUps", "_lacks", always_return(0)),
        evolve(_WITH_AGENTS, strikes=(_SPLIT,)),
        ("no stale claims",),
    ),
    "data before authority": Drill(
        "a node fetches a new peer's data before its authority entries (`mesh.gossip.ranges`)",
        plant("mesh.gossip.ranges:Wants", "choose", bugs.asks_for_data_first),
        evolve(_KILLS, minutes=0.5, faults=("join",)),
        ("authority first",),
    ),
    "left with the lost": Drill(
        "leases never expire (`mesh.swarm.heartbeats`)",
        plant("mesh.swarm.heartbeats:Beats", "is_lease_expired", always_return(value=False)),
        evolve(
            _HELPING,
            nodes=6,
            minutes=6.0,
            strikes=(Strike(60 * SECOND_US, 300 * SECOND_US, "region_loss", (0,)),),
            regions=("us-east", "us-west", "eu"),
            load=evolve(_HELPING.load, work_s=60.0),
        ),
        ("no idle agents",),
    ),
    "silence taken for an answer": Drill(
        "every closed link counts as a hang-up (`mesh.swarm.heartbeats`)",
        plant("mesh.swarm.heartbeats:Beats", "closed", bugs.takes_silence_for_an_answer),
        evolve(_PAIR, strikes=(Strike(20 * SECOND_US, 100 * SECOND_US, "power_loss", (1,)),)),
        ("timely takeovers",),
    ),
    "hang-up ignored": Drill(
        "a hang-up counts as silence (`mesh.swarm.heartbeats`)",
        plant("mesh.swarm.heartbeats:Beats", "on_gone", always_return(None)),
        evolve(_PAIR, strikes=(Strike(20 * SECOND_US, 100 * SECOND_US, "kill", (1,)),)),
        ("timely takeovers",),
    ),
    "hash of the old state": Drill(
        "the state hash outlives a swap (`mesh.replica.replica`)",
        plant("mesh.replica.replica:Replica", "reload", bugs.keeps_stale_hash),
        _PRUNING,
        ("agreement",),
    ),
    "sightings dropped": Drill(
        "the manifest omits who had seen a gate (`mesh.replica.pruning.sightings`)",
        plant("mesh.replica.pruning.sightings:Sightings", "follow", bugs.drops_sightings),
        _PRUNING,
        ("kept items",),
    ),
    "keys dropped": Drill(
        "the keys of pruned tasks are not recorded (`capability.pruning`)",
        plant("capability.pruning:PrunedKeys", "adding", lambda _: lambda keys, _nodes: keys),
        _PRUNING,
        ("no rerun",),
    ),
    "no stubs": Drill(
        "late writes get no stubs (`mesh.replica.write.stubs`)",
        plant("mesh.replica.write.stubs:LateWrites", "stubs", always_return([])),
        _PRUNING,
        ("late writes",),
        seed=1,
    ),
    "secret kept": Drill(
        "redacted text stays in kept entries (`mesh.replica.pruning.blanking`)",
        plant("mesh.replica.pruning.blanking:Blanking", "prepare", always_return(())),
        _PRUNING,
        ("erased",),
        seed=1,
    ),
    "tail lost": Drill(
        "the last entries before a swap are not copied (`mesh.replica.pruning.rewrite`)",
        plant("mesh.replica.pruning.rewrite:Rewrite", "finish", bugs.finishes_without_catching_up),
        _PRUNING,
        ("whole database",),
    ),
    "empty entries kept": Drill(
        "an entry stays although all its operations go (`mesh.replica.pruning.compose`)",
        plant("mesh.replica.pruning.compose", "EMPTY_BODY", lambda _: b""),
        _PRUNING,
        ("no residue",),
    ),
    "refused while behind": Drill(
        "a member that lacks results judges an order (`mesh.replica.pruning.safeguards`)",
        plant("mesh.replica.pruning.safeguards", "reaches_floors", always_return(value=True)),
        _PRUNING,
        ("order followed",),
        seed=2,
    ),
}


@click.command("drill")
@click.argument("names", nargs=-1, type=click.Choice(sorted(DRILLS)), metavar="[NAME]...")
@click.option(
    "--seed", type=click.IntRange(0, 2**63 - 1), default=0, help="First random seed to try."
)
@click.option(
    "--seeds",
    type=click.IntRange(1, _SEEDS_MAX),
    default=200,
    help="Maximum number of random seeds to try per bug.",
)
def main(names: tuple[str, ...], seed: int, seeds: int) -> None:
    """
    Test the simulator by injecting known bugs, one at a time (all by default).

    For each bug, print which invariant checker detects it, and with which random seed.
    """
    missed = False
    for name in names or DRILLS:
        drill = DRILLS[name]
        begin_s = time.perf_counter()
        finding = hunt(drill, range(seed, seed + seeds))
        took = f"{time.perf_counter() - begin_s:.1f} s"
        print(f"{name}: {drill.about}")
        if finding is None:
            missed = True
            print(f"  NOT FOUND with {seeds} seeds, {took}", flush=True)
        else:
            missed = missed or finding.checker not in drill.found_by
            tried = finding.seed - seed + 1
            print(f"  found by {finding.checker!r} with seed {finding.seed}: {tried} tried, {took}")
            print(f"  {finding.what}", flush=True)
    sys.exit(missed)
