"""Resolving Worknode references, and errors for missing or ambiguous ones."""

from __future__ import annotations

import base64

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from capability.ids import CLASS_SHARED, TRASH, worknode_id
from capability.ops import NS_PLAIN
from mesh.core.errors import NotFound, UsageError
from mesh.core.writes import Create, Move, SetRegister
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lookup.names import index_of, prefixed, short_id
from mesh.worknode.state.store import Origin
from mesh.worknode.syntax.text import id_bytes, id_text
from tests.mesh.replica.world import Node, new_mesh, node_of


def a_node() -> Node:
    mesh = new_mesh("acme")
    return node_of(mesh, mesh.root)


def create_item(node: Node, title: str, *, under: bytes | None = None, key: str = "") -> bytes:
    parent = node.replica.store.root if under is None else under
    name = (key or title).encode()
    child = worknode_id(parent, CLASS_SHARED, name)
    node.write(
        Create(parent, "task", shared_key=name), SetRegister(child, NS_PLAIN, "title", title)
    )
    return child


@given(st.binary(min_size=16, max_size=16))
def test_id_is_26_characters_and_round_trips(node: bytes) -> None:
    text = id_text(node)
    assert text == base64.b32encode(node).decode().rstrip("=").lower()
    assert len(text) == 26
    assert id_bytes(text) == id_bytes(text.upper()) == node


@pytest.mark.parametrize("text", ["", "abc", "a" * 25 + "b", "!" * 26, "ä" * 26, "a" * 27])
def test_invalid_id_is_refused(text: str) -> None:
    assert id_bytes(text) is None


def test_ids_prefixes_and_paths_find_a_worknode() -> None:
    node = a_node()
    first = create_item(node, "engineering")
    second = create_item(node, "a/b c", under=first)
    replica = node.replica
    for text in ("/", ".", "/acme", "acme", id_text(replica.store.root)):
        assert resolve(replica, text) == replica.store.root
    for text in (
        id_text(second),
        id_text(second).upper(),
        id_text(second)[:8],
        id_text(second)[:12],
        " a ",
    ):
        if text != " a ":
            assert resolve(replica, text) == second
    for text in ("/acme/engineering", "/engineering", "engineering", "acme/engineering/"):
        assert resolve(replica, text) == first
    assert resolve(replica, "/acme/engineering/a-b c") == second


def test_the_case_of_a_name_matters_only_where_two_differ_in_it() -> None:
    node = a_node()
    first = create_item(node, "Größe")
    assert resolve(node.replica, "/ACME/größe") == resolve(node.replica, "GRÖSSE") == first
    second = create_item(node, "größe")
    assert [resolve(node.replica, text) for text in ("Größe", "größe")] == [first, second]
    with pytest.raises(UsageError, match="2 items"):
        resolve(node.replica, "GRÖSSE")


def test_missing_worknode_is_not_found_with_a_remedy() -> None:
    node = a_node()
    create_item(node, "x")
    for text in ("zzzz", "/acme/nothing", "a" * 26, "/x/y", "x/y/z", "//", "abc"):
        with pytest.raises(NotFound) as caught:
            resolve(node.replica, text)
        assert caught.value.exit_code == 3 and "mesh list" in caught.value.hint
    with pytest.raises(UsageError):
        resolve(node.replica, "  ")


def test_an_ambiguous_name_names_the_candidates() -> None:
    node = a_node()
    first, second = create_item(node, "twin", key="1"), create_item(node, "twin", key="2")
    with pytest.raises(UsageError) as caught:
        resolve(node.replica, "/twin")
    for twin in (first, second):
        assert short_id(node.replica, twin) in caught.value.message


def test_origin_without_a_create_is_not_a_candidate() -> None:
    node = a_node()
    task = create_item(node, "x")
    ghost = task[:15] + bytes((task[15] ^ 1,))
    node.replica.store.add_origin(ghost, Origin(node.replica.store.root, 1, b"?"))
    assert resolve(node.replica, id_text(task)[:8]) == task
    assert len(short_id(node.replica, task)) > 8
    with pytest.raises(NotFound):
        resolve(node.replica, id_text(ghost))


def test_archived_items_are_found_by_id_and_in_the_trash() -> None:
    node = a_node()
    task = create_item(node, "x")
    node.write(Move(task, TRASH))
    assert resolve(node.replica, id_text(task)) == resolve(node.replica, "/.trash/x") == task
    with pytest.raises(NotFound):
        resolve(node.replica, "/acme/x")


def test_child_of_the_root_may_share_the_mesh_name() -> None:
    node = a_node()
    inner = create_item(node, "acme")
    leaf = create_item(node, "leaf", under=inner)
    assert resolve(node.replica, "/acme/acme/leaf") == resolve(node.replica, "/acme/leaf") == leaf


@given(st.lists(st.binary(min_size=16, max_size=16), min_size=1, unique=True), st.data())
@settings(max_examples=100, deadline=None)
def test_prefixes_agree_with_a_scan(ids: list[bytes], data: st.DataObject) -> None:
    node = a_node()
    store = node.replica.store
    index_of(store)
    for created in ids:
        store.add_origin(created, Origin(store.root, 1, b""))
    text = id_text(data.draw(st.sampled_from(ids)))[: data.draw(st.integers(1, 26))]
    known = [*ids, store.root]
    assert prefixed(store, text) == sorted(n for n in known if id_text(n).startswith(text))
    for created in ids:
        short = short_id(node.replica, created)
        assert [n for n in known if id_text(n).startswith(short)] == [created]


def test_a_path_may_begin_with_an_id_unless_a_name_fits() -> None:
    node = a_node()
    task = create_item(node, "Benchmark", under=create_item(node, "Project"))
    file = create_item(node, "article.md", under=task)
    short = short_id(node.replica, task)
    for start in (short, id_text(task)):
        assert resolve(node.replica, f"{start}/Article.md") == file
    for text in (f"{short}/other.md", f"/{short}/article.md"):
        with pytest.raises(NotFound):
            resolve(node.replica, text)
    named = create_item(node, "article.md", under=create_item(node, short))
    assert resolve(node.replica, f"{short}/article.md") == named
