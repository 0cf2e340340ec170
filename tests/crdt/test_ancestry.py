"""Ancestor queries against a parent walk, and their cost in deep trees."""

import random

import pytest

from crdt import ancestry as module
from crdt.ancestry import Ancestry
from crdt.tree import MovableTree, Move


def name(number: int) -> bytes:
    return number.to_bytes(16, "big")


def above(parents: dict[bytes, bytes], node: bytes) -> list[bytes]:
    found = [node]
    while found[-1] in parents:
        found.append(parents[found[-1]])
    return found


@pytest.mark.parametrize("seed", range(20))
def test_ancestry_matches_a_parent_walk_after_any_moves(seed: int) -> None:
    choose = random.Random(seed)
    nodes = [name(number) for number in range(60)]
    parents: dict[bytes, bytes] = {}
    ancestry = Ancestry(parents.get)
    for _ in range(400):
        # Several nodes may move between two queries.
        for _ in range(choose.choice((0, 1, 1, 5, 30))):
            child, parent = choose.sample(nodes, 2)
            parents.pop(child, None)
            if choose.random() < 0.9 and child not in above(parents, parent):
                parents[child] = parent
            ancestry.moved(child)
        node, other = choose.choice(nodes), choose.choice(nodes)
        assert ancestry.reaches(node, other) == (other in above(parents, node))
        assert ancestry.reaches(node, above(parents, node)[-1])


def test_worst_case_query_order_costs_no_more_than_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """With single rotations instead of double ones, each query would traverse half the chain."""
    rotate, turns, depth = module._rotate, 0, 500

    def counting(node: module._Node) -> None:
        nonlocal turns
        turns += 1
        rotate(node)

    monkeypatch.setattr(module, "_rotate", counting)
    chain = Ancestry({name(number): name(number - 1) for number in range(1, depth)}.get)
    for _ in range(2):
        for number in range(depth - 1):
            assert chain.reaches(name(depth - 1), name(number))
    assert turns < 20 * depth


class Counting(dict[bytes, bytes]):
    """A map of parents that counts its lookups."""

    looked_up = 0

    def get(self, key: bytes, default: object = None) -> object:  # type: ignore[override]
        self.looked_up += 1
        return super().get(key, default)


@pytest.mark.parametrize("is_past", [False, True])
def test_moves_to_the_end_of_a_long_chain_do_not_walk_it_each_time(*, is_past: bool) -> None:
    """With a walk per move, 1,000 moves below a chain of 100,000 nodes take about a minute."""
    depth, moves = 10_000, 200
    tree, births = MovableTree(), Counting()
    tree._births = births
    tree.births((name(number), name(number - 1)) for number in range(1, depth))
    here = b"moved"
    tree.birth(here, name(0))
    for number in range(moves):
        tree.apply([Move((number,), here, name(depth - 1 - number % 2), b"")])
    if is_past:
        births.looked_up = 0
        tree.apply([Move((-1,), name(1), here, b"")])
        assert tree.parent(name(1)) == here
    assert births.looked_up < 2 * depth + 200 * moves
