"""The cached sibling order always equals a fresh sort."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdt.tree import Move
from mesh.worknode.state import siblings
from mesh.worknode.state.record import Creation
from mesh.worknode.state.siblings import Siblings
from mesh.worknode.state.store import Origin, Store

ROOT = b"r" * 16
PARENTS = (ROOT, b"p" * 16, b"q" * 16)
NODES = tuple(bytes((n,)) * 16 for n in range(24))

actions = st.one_of(
    st.tuples(st.just("born"), st.sampled_from(NODES), st.sampled_from(PARENTS)),
    st.tuples(st.just("created"), st.sampled_from(NODES), st.integers(0, 3)),
    st.tuples(st.just("moved"), st.sampled_from(NODES), st.sampled_from(PARENTS)),
    st.tuples(st.just("cleared"), st.sampled_from(NODES), st.just(0)),
    st.tuples(st.just("read"), st.just(ROOT), st.sampled_from(PARENTS)),
)


def apply_action(store: Store, at: int, action: tuple[str, bytes, object]) -> None:
    kind, node, argument = action
    if kind == "born" and node not in store.origins:
        assert isinstance(argument, bytes)
        store.add_origin(node, Origin(argument, 0, b""))
    elif kind == "created":
        assert isinstance(argument, int)
        store.create(node, at << 16, Creation("task", 1, 0, bytes((argument,)), at % 5))
    elif kind == "moved":
        assert isinstance(argument, bytes)
        store.move([(Move((at,), node, argument, bytes((at % 4,))), at, at << 16)])
    elif kind == "cleared":
        store.clear(node)
    elif kind == "read":
        assert isinstance(argument, bytes)
        store.siblings(argument)


@given(st.lists(actions, max_size=60), st.integers(0, 3))
def test_cached_order_equals_the_sorted_order(
    history: list[tuple[str, bytes, object]], cached_min: int
):
    store = Store(ROOT, order=lambda n: (b"", n, b""), dot_id=lambda at: at.to_bytes(8, "big"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(siblings, "KEPT_MIN", cached_min)
        patch.setattr(siblings, "PARENTS_MAX", 2)
        for parent in PARENTS[1:]:
            store.add_origin(parent, Origin(ROOT, 0, b""))
        for at, action in enumerate(history, 1):
            apply_action(store, at, action)
        for parent in PARENTS:
            assert store.siblings(parent) == sorted(store.tree.family(parent), key=store._place)


def test_new_sibling_does_not_read_the_others() -> None:
    siblings = Siblings()
    looked: list[bytes] = []

    def place(node: bytes) -> bytes:
        looked.append(node)
        return node

    children = {n.to_bytes(2, "big") for n in range(1_000)}
    assert siblings.of(ROOT, children, place) == sorted(children)
    assert len(looked) == 1_000
    children.add(b"new")
    siblings.touch(ROOT, b"new")
    looked.clear()
    assert siblings.of(ROOT, children, place) == sorted(children)
    assert len(looked) < 16
    children.discard(b"new")
    looked.clear()
    assert siblings.of(ROOT, children, place) == sorted(children) and not looked
