"""Derivation of ids and domain separation of hashes."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from capability import ids
from capability.ids import (
    CLASS_OWN,
    CLASS_SHARED,
    names_author,
    own_key,
    root_worknode,
    session_id,
    worknode_id,
)

AUTHOR = b"a" * 32


def test_hash_domains_are_distinct_and_prefix_free() -> None:
    domains = [value for name, value in vars(ids).items() if name.startswith("DOMAIN_")]
    assert len(domains) == 20
    for one in domains:
        assert one.startswith(b"worknode-mesh/v1/")
        # One zero byte, at the end: no domain ‖ data can be another domain ‖ data.
        assert one.find(b"\0") == len(one) - 1
        assert domains.count(one) == 1


@given(st.binary(max_size=40))
def test_hashes_in_different_domains_differ(data: bytes) -> None:
    assert ids.entry_id(data) != ids.body_hash(data)


@given(
    st.tuples(st.binary(min_size=16, max_size=16), st.integers(0, 1), st.binary(max_size=64)),
    st.tuples(st.binary(min_size=16, max_size=16), st.integers(0, 1), st.binary(max_size=64)),
)
def test_a_worknode_id_identifies_one_origin(
    one: tuple[bytes, int, bytes], two: tuple[bytes, int, bytes]
) -> None:
    assert (worknode_id(*one) == worknode_id(*two)) == (one == two)


def test_root_worknode_has_no_parent() -> None:
    # A mesh id whose 17th byte is a class reads as parent ‖ class ‖ key.
    mesh_id = b"m" * 16 + bytes((CLASS_SHARED,)) + b"m" * 15
    assert root_worknode(mesh_id) != worknode_id(mesh_id[:16], CLASS_SHARED, mesh_id[17:])
    assert len(root_worknode(mesh_id)) == 16


def test_own_key_names_only_its_author() -> None:
    key = own_key(AUTHOR, b"n" * 16)
    assert names_author(CLASS_OWN, key, AUTHOR)
    assert not names_author(CLASS_OWN, key, b"b" * 32)
    assert not names_author(CLASS_SHARED, key, AUTHOR)
    assert not names_author(CLASS_OWN, AUTHOR, AUTHOR)
    assert not names_author(CLASS_OWN, key + b"x", AUTHOR)


def test_nonce_has_a_fixed_size() -> None:
    with pytest.raises(ValueError, match="16 bytes, got 15"):
        own_key(AUTHOR, b"n" * 15)


def test_the_default_session_has_the_empty_id() -> None:
    assert session_id("") == b""
    assert len(session_id("a")) == 16
    assert session_id("a") != session_id("b")
