"""Incremental revalidation after a fork matches full revalidation in every history."""

from __future__ import annotations

from random import Random

import pytest

from capability.bodies import LIMIT_VOID_SUFFIX
from capability.entry import Entry
from capability.lane import Placement
from capability.ledger import Change, Ledger
from capability.permissions import ALL, REVOKE
from capability.verdict import Reason, Verdict
from tests.capability.histories import History, Proof, history
from tests.capability.story import COUNTS, Log, Mesh, deliver, void

SEEDS = range(60)


def acts(ledger: Ledger) -> dict[bytes, tuple[Verdict, Reason]]:
    known = ledger.links.acts
    return {act.id: (act.verdict, act.reason) for act in known.values()}


def validate_all(ledger: Ledger) -> None:
    """Revalidate every grant and pin in rank order, without any cached results."""
    validation = ledger._validator
    validation.choices.clear()
    for act in sorted(validation.links.acts.values(), key=lambda act: act.rank):
        validation.validate_act(act)
    validation.choices.clear()


def offer(ledger: Ledger, item: Entry | Proof) -> bool:
    if isinstance(item, tuple):
        return ledger.add_proof(*item) is not None
    if ledger.place(item.header, item.id) not in (Placement.NEXT, Placement.BRANCH):
        return False
    ledger.add(item)
    return True


def tell(story: History, random: Random) -> Ledger:
    """Deliver a history in random order, comparing with a full revalidation after each entry."""
    ledger = Ledger(story.mesh.id)
    spread = random.choice([1, 20, 1000])
    items = [*enumerate(story.entries), *((random.randrange(100), p) for p in story.proofs)]
    deliveries = [(at + random.random() * spread, n, item) for n, (at, item) in enumerate(items)]
    left = [item for *_, item in sorted(deliveries, key=lambda each: each[:2])]
    moved = True
    while moved:
        moved, waiting, left = False, left, []
        for item in waiting:
            if not offer(ledger, item):
                left.append(item)
                continue
            moved = moved or isinstance(item, Entry)
            found = acts(ledger)
            validate_all(ledger)
            assert acts(ledger) == found
    return ledger


@pytest.mark.parametrize("seed", SEEDS)
def test_incremental_revalidation_equals_full_revalidation(seed: int) -> None:
    tell(history(seed, steps=60 + seed % 4 * 30), Random(f"anew {seed}"))


def test_a_pin_that_moves_a_branch_back_and_forth_is_followed() -> None:
    """Grants in a forked log change validity, and so do the entries under them."""
    mesh = Mesh()
    mal, sub = mesh.log("mal"), mesh.log("sub")
    mesh.root.grant(mal)
    mal.grant(sub)
    twin = sub.twin()
    here = [sub.grant(mesh.log(f"here {n}")) for n in range(4)]
    there = [twin.grant(mesh.log(f"there {n}")) for n in range(4)]
    leaf = mesh.log("here 3", here[3].id).grant(mesh.log("below"))
    ledger = mesh.ledger()
    for tip in (here[1], here[3], there[2], here[0], there[3]):
        for pin in (mal.pin(tip), mesh.root.pin(tip)):
            # An author without a valid grant is not introduced, so its entry may not be stored yet.
            deliver(ledger, [pin, leaf])
            found = acts(ledger)
            validate_all(ledger)
            assert acts(ledger) == found
            above, below = (ledger.validate(e.header, e.id)[0] for e in (here[3], leaf))
            assert (above is Verdict.COUNTS) == (below is Verdict.COUNTS)


def test_only_grants_whose_verdict_changed_are_reported() -> None:
    mesh = Mesh()
    ann = mesh.log("ann")
    mesh.root.grant(ann)
    twin = ann.twin()
    good, wide = ann.grant(mesh.log("good")), ann.grant(mesh.log("wide"), max_depth=9)
    ann.pin(mesh.genesis)
    ledger = mesh.ledger()
    where = (ann.author, 0)
    (change,) = deliver(ledger, [twin.pin(mesh.genesis)])
    target = (mesh.log("good").author,)
    assert change == Change(leaves=(good.id,), lanes=(where,), forked=(where,), dropped=target)
    (change,) = deliver(ledger, [mesh.root.pin(wide)])
    assert change == Change(leaves=(good.id,), lanes=(where,), introduced=target)


def test_earlier_fork_voids_entries_that_preceded_the_later_one() -> None:
    mesh = Mesh()
    ann = mesh.log("ann")
    mesh.root.grant(ann)
    early = ann.twin()
    grants = [ann.grant(mesh.log(str(at))) for at in range(3)]
    late = Log(mesh, ann.author, ann.leaf, {0: grants[1], 1: None}).pin(mesh.genesis)
    ledger = Ledger(mesh.id)
    deliver(ledger, [*mesh.entries[:-1], late])
    verdicts = [ledger.validate(entry.header, entry.id) for entry in grants]
    assert verdicts == [COUNTS, COUNTS, void(Reason.FORKED)]
    (change,) = deliver(ledger, [early.pin(mesh.genesis)])
    assert change.leaves == tuple(sorted(entry.id for entry in grants[:2]))
    assert {ledger.validate(e.header, e.id) for e in grants} == {void(Reason.FORKED)}


@pytest.mark.parametrize("first", [0, 1])
def test_an_author_introduced_by_both_branches_is_never_dropped(first: int) -> None:
    """One step loses one grant and gains the other, whichever is validated first."""
    mesh = Mesh()
    mid, ann, ben = (mesh.log(name) for name in ("mid", "ann", "ben"))
    mesh.root.grant(mid)
    mid.grant(ann)
    grants = sorted((ann.twin().grant(ben.author, label=text) for text in "ab"), key=lambda e: e.id)
    ledger = mesh.ledger()
    assert not ledger.introduced(ben.author)
    where = (ann.author, 0)
    one, two = grants[first], grants[1 - first]
    (change,) = deliver(ledger, [mid.pin(one)])
    assert change == Change(leaves=(one.id,), lanes=(where,), introduced=(ben.author,))
    (change,) = deliver(ledger, [mesh.root.pin(two)])
    assert change == Change(leaves=tuple(sorted((one.id, two.id))), lanes=(where,))
    assert ledger.introduced(ben.author)
    assert [grant_id for grant_id, _ in ledger.grants_to(ben.author)] == [two.id]


def test_root_stays_introduced_regardless_of_grants_to_it() -> None:
    mesh = Mesh()
    ann, root = mesh.log("ann"), mesh.root.author
    mesh.root.grant(ann)
    twin = ann.twin()
    grant = ann.grant(root)
    ledger = mesh.ledger()
    where = (ann.author, 0)
    (change,) = deliver(ledger, [twin.pin(mesh.genesis)])
    assert change == Change(leaves=(grant.id,), lanes=(where,), forked=(where,))
    assert ledger.introduced(root)


@pytest.mark.parametrize("by", [0, 1])
def test_each_grant_of_an_author_reaches_as_far_as_its_own_pins(by: int) -> None:
    """Of two grants of equal rank, a pin validates only the entries under the one it outranks."""
    mesh = Mesh()
    mids, ann = [mesh.log("mid 0"), mesh.log("mid 1")], mesh.log("ann")
    for mid in mids:
        mesh.root.grant(mid, perms=ALL & ~REVOKE)
    leaves = [mid.grant(ann.author, perms=ALL & ~REVOKE).id for mid in mids]
    twin = ann.twin()
    made = [
        ann.grant(mesh.log(f"{at} {of}"), entry={"leaf": leaf}, perms=0)
        for at in range(2)
        for of, leaf in enumerate(leaves)
    ]
    twin.pin(mesh.genesis, leaf=leaves[0])
    ledger = mesh.ledger()
    assert {ledger.validate(e.header, e.id) for e in made} == {void(Reason.FORKED)}
    deliver(ledger, [mids[by].pin(made[3])])
    found = [e for e in made if ledger.validate(e.header, e.id) == COUNTS]
    assert found == [e for e in made if e.header.leaf == leaves[by]]


def test_an_invalidated_pin_no_longer_selects_its_branch() -> None:
    """The pin selects its branch again when it becomes valid again."""
    mesh = Mesh()
    mid, ann = mesh.log("mid"), mesh.log("ann")
    mesh.root.grant(mid)
    mid.grant(ann)
    mids, anns = mid.twin(), ann.twin()
    grant = ann.grant(mesh.log("below"))
    anns.pin(mesh.genesis)
    pin = mid.pin(grant)
    ledger = mesh.ledger()
    assert ledger.validate(grant.header, grant.id) == COUNTS
    # Mid's own fork invalidates her pin, and with it the selected branch of Ann's log.
    deliver(ledger, [mids.pin(mesh.genesis)])
    assert ledger.validate(pin.header, pin.id) == void(Reason.FORKED)
    assert ledger.validate(grant.header, grant.id) == void(Reason.FORKED)
    deliver(ledger, [mesh.root.pin(pin)])
    assert ledger.validate(grant.header, grant.id) == COUNTS


def test_a_pin_that_only_validates_more_of_a_branch_is_reported() -> None:
    mesh = Mesh()
    mids, ann = [mesh.log("mid 0"), mesh.log("mid 1")], mesh.log("ann")
    for mid in mids:
        mesh.root.grant(mid, perms=ALL & ~REVOKE)
    leaves = [mid.grant(ann.author, perms=ALL & ~REVOKE).id for mid in mids]
    twin = ann.twin()
    one, two, tip = (ann.data(leaf=leaf) for leaf in (*leaves, leaves[0]))
    twin.data(leaf=leaves[0])
    ledger = mesh.ledger()
    where = (ann.author, 1)

    def counting() -> list[Entry]:
        return [e for e in (one, two, tip) if ledger.validate(e.header, e.id) == COUNTS]

    assert deliver(ledger, [mids[0].pin(tip)]) == [Change(lanes=(where,))]
    assert counting() == [one, tip]
    assert deliver(ledger, [mids[1].pin(two)]) == [Change(lanes=(where,))]
    assert counting() == [one, two, tip]


def test_an_ineffective_pin_changes_nothing() -> None:
    mesh = Mesh()
    mid, ann = mesh.log("mid"), mesh.log("ann")
    mesh.root.grant(mid)
    mid.grant(ann)
    twin = ann.twin()
    tip, rival = ann.data("tip"), twin.data("rival")
    ledger = mesh.ledger()
    assert deliver(ledger, [mesh.root.pin(tip)]) == [Change(lanes=((ann.author, 1),))]
    # It is authorized, but names another branch and ranks after the winning pin.
    assert deliver(ledger, [mid.pin(rival)]) == [Change()]
    assert ledger.validate(tip.header, tip.id) == COUNTS


def test_a_grant_of_a_greater_rank_may_bring_a_branch_of_data_within_its_limit() -> None:
    """A data log's fork depends on grants of all ranks, as they decide which entries are dead."""
    mesh = Mesh(limits=((LIMIT_VOID_SUFFIX, 2),))
    chief, mal = mesh.log("chief"), mesh.log("mal")
    mesh.root.grant(chief)
    mesh.root.grant(mal)
    twin, other = chief.twin(), mal.twin()
    low = chief.grant(mal.author)
    twin.pin(mesh.genesis)
    other.data()
    first = mal.data()
    for _ in range(2):
        mal.data(leaf=low.id)
    tip = mal.data()
    mesh.root.pin(tip)
    ledger = mesh.ledger()
    # Two entries before the tip are dead, so the pin is ignored.
    assert ledger.pinned(mal.author, 1) is None
    assert ledger.validate(first.header, first.id) == void(Reason.FORKED)
    deliver(ledger, [mesh.root.pin(low)])
    assert ledger.validate(first.header, first.id) == COUNTS
    path = ledger.pinned(mal.author, 1)
    assert path is not None and path.id == tip.id
