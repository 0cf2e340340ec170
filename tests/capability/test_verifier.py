"""The signature verifier and its replacement by a stub."""

from __future__ import annotations

from typing import Any

import pytest
from attrs import evolve

from capability.data_body import Data, encode_data
from capability.entry import KIND_DATA, KIND_ENCRYPTED, LANE_DATA, decode_entry, make_entry
from capability.errors import SignatureRefused
from capability.keys import SeedSigner
from capability.verifier import ED25519, Verifier, data_of

MESH = b"m" * 32
WHERE: dict[str, Any] = {"lane": LANE_DATA, "seq": 1, "prev": MESH, "hlc": 1, "kind": KIND_DATA}
ENTRY = make_entry(SeedSigner(b"a" * 32), mesh_id=MESH, leaf=b"", body=b"", **WHERE)
UNSIGNED = evolve(ENTRY, signature=bytes(64))


def test_default_verifier_decodes_and_verifies() -> None:
    assert ED25519.read is decode_entry
    ED25519.check(ENTRY, MESH)
    ED25519.check(ENTRY.signed_header, MESH)
    for refused, mesh in ((UNSIGNED, MESH), (UNSIGNED.signed_header, MESH), (ENTRY, b"x" * 32)):
        with pytest.raises(SignatureRefused):
            ED25519.check(refused, mesh)


def test_stub_verifier_replaces_the_library() -> None:
    Verifier(verify=lambda *_: True).check(UNSIGNED, MESH)
    with pytest.raises(SignatureRefused):
        Verifier(verify=lambda *_: False).check(ENTRY, MESH)


def test_only_data_bodies_are_decoded() -> None:
    data = Data(b"", (), 0, b"", (), (), ())
    body = encode_data(data)
    signer, where = SeedSigner(b"a" * 32), {**WHERE, "mesh_id": MESH, "leaf": b""}
    assert data_of(make_entry(signer, **where, body=body)) == data
    assert data_of(make_entry(signer, **where, body=body + b"x")) is None
    where["kind"] = KIND_ENCRYPTED
    assert data_of(make_entry(signer, **where, body=body)) is None
