"""
Peer identity: binding the long-lived node key to the channel's key.

The Noise static key is generated per process and never stored. The node key (Ed25519) signs it
together with the mesh id, and the signature travels encrypted inside the handshake. The two keys
are independent, so the security of one does not depend on how the other is used.

Source: Yusef Napora, "noise-libp2p: Secure Channel Handshake", 2019, "Static Key Authentication",
    https://github.com/libp2p/specs/blob/master/noise/README.md
Differs: the mesh id is signed too, so a node's proof cannot be replayed in another mesh.
"""

from collections.abc import Callable
from typing import Final

from nacl.exceptions import CryptoError
from nacl.signing import VerifyKey

from capability.ids import NodeKey
from crdt.codec import decode, encode
from crdt.errors import CodecError
from mesh.channel.channel import PAYLOAD_BYTES_MAX
from mesh.channel.errors import HandshakeFailed
from mesh.channel.noise import KEY_BYTES

PROTOCOL_PROLOGUE: Final = b"worknode-mesh/v1\0"
NOISE_STATIC_DOMAIN: Final = b"worknode-mesh/v1/noise-static\0"
MESH_ID_BYTES: Final = 32
NODE_KEY_BYTES: Final = 32
SIGNATURE_BYTES: Final = 64


def prologue(mesh_id: bytes) -> bytes:
    """Return the Noise prologue, which fails the handshake unless protocol and mesh id match."""
    assert len(mesh_id) == MESH_ID_BYTES, f"mesh id of {len(mesh_id)} bytes"
    return PROTOCOL_PROLOGUE + mesh_id


def identity_payload(
    *,
    node_key: NodeKey,
    sign: Callable[[bytes], bytes],
    mesh_id: bytes,
    static_public: bytes,
) -> bytes:
    """
    Build the handshake payload that proves this node's identity.

    Args:
        node_key: The node's Ed25519 public key, 32 bytes.
        sign: Signs with the private half of *node_key* and returns the 64-byte signature.
        mesh_id: 32 bytes.
        static_public: The channel's own X25519 public key, 32 bytes.

    Returns:
        The encoded `[node_key, signature]`, valid for as long as the static key is in use.
    """
    assert len(node_key) == NODE_KEY_BYTES, f"node key of {len(node_key)} bytes"
    signature = sign(_signed_bytes(mesh_id, static_public))
    assert len(signature) == SIGNATURE_BYTES, f"signature of {len(signature)} bytes"
    return encode([node_key, signature])


def verify_identity(payload: bytes, *, mesh_id: bytes, static_public: bytes) -> NodeKey:
    """
    Verify the signature by which a peer proves, in the handshake, which node it is.

    Args:
        payload: `HandshakeDone.payload`.
        mesh_id: 32 bytes.
        static_public: `HandshakeDone.remote_static`.

    Returns:
        The peer's node key. The caller must check that it is a member and the node it dialled.

    Raises:
        HandshakeFailed: The payload is malformed, or its key did not sign this static key for
            this mesh.
    """
    try:
        value = decode(payload, size_max=PAYLOAD_BYTES_MAX, depth_max=1)
    except CodecError as error:
        raise HandshakeFailed(f"the peer's proof of identity is malformed: {error}") from error
    match value:
        case [bytes() as node_key, bytes() as signature] if (
            len(node_key) == NODE_KEY_BYTES and len(signature) == SIGNATURE_BYTES
        ):
            pass
        case _:
            raise HandshakeFailed(
                "the peer's proof of identity is malformed: expected [node key, signature]"
            )
    try:
        VerifyKey(node_key).verify(_signed_bytes(mesh_id, static_public), signature)
    except CryptoError as error:
        raise HandshakeFailed(
            f"the peer's proof that it is node {node_key.hex()} has a wrong signature"
        ) from error
    return NodeKey(node_key)


def _signed_bytes(mesh_id: bytes, static_public: bytes) -> bytes:
    # Both have a fixed size, so the concatenation is unambiguous.
    assert len(mesh_id) == MESH_ID_BYTES, f"mesh id of {len(mesh_id)} bytes"
    assert len(static_public) == KEY_BYTES, f"static key of {len(static_public)} bytes"
    return NOISE_STATIC_DOMAIN + mesh_id + static_public
