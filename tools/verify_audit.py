"""
Verify a file from `mesh audit --export` offline, without a node or trust in its author.

    python tools/verify_audit.py FILE

It needs Python, PyNaCl and msgpack, and shares no code with the mesh: it was written from
docs/development/formats/log.md. For each entry marked as valid it checks the signatures, the grant
chain from the founder's key, the grants' validity periods and scopes, revocations, and the
permission for each operation. A file therefore cannot show a permission that was never granted.

Limits: the file may predate the latest revocation, so its creation time is printed. For a forked
log, any binding pin is accepted as selecting the branch. The end of a log after too many rejected
entries is not computed. In a pruned mesh, the keeper vouches for omissions and blanked bodies.
An encrypted operation is not checked to be in its item's box, nor a runner's to belong to a run.
"""

from __future__ import annotations

import hashlib
import json
import sys
import zlib
from pathlib import Path
from typing import Any, NamedTuple

import msgpack
from nacl.bindings import crypto_aead_chacha20poly1305_ietf_decrypt
from nacl.exceptions import BadSignatureError, CryptoError
from nacl.signing import VerifyKey

GRANT = 1
REVOKE = 2
PIN = 3
SEAL = 4
ADOPT = 5
ROTATE = 6
SESSION = 2
JOIN = 1
ALL = 8191
NEVER_MS = 2**47 - 1
DEPTH_MAX = 8
READ_P = 1
COMMENT_P = 2
WRITE_P = 4
CREATE_P = 8
CLAIM_P = 16
APPROVE_P = 64
DELEGATE_P = 128
REVOKE_P = 256
PLAN_P = 512
ADMIN_P = 1024
ARCHIVE_P = 2048
OWN_P = 4096
OF_NAMESPACE = {0: WRITE_P, 1: WRITE_P, 2: COMMENT_P, 3: PLAN_P, 4: APPROVE_P, 6: ADMIN_P}
TRASH = b"\xff" * 16
#: The caveats that an authority entry can satisfy.
AUTHORITY_CAVEATS = (4, 5, 6, 7, 9, 10, 11, 12, 13)
#: The caveat with which a grant without READ lets its holder read its subtrees.
READS_SCOPES = (13, 1)
BOX_BYTES_MAX = 256 * 1024


class Refused(Exception):
    """A log entry or an audit file failed verification; the message gives the reason."""


class Entry(NamedTuple):
    """A signed log entry: its header fields, and its body if the audit file contains it."""

    id: bytes
    author: bytes
    lane: int
    seq: int
    prev: bytes
    hlc: int
    kind: int
    leaf: bytes
    body: Any

    @property
    def ms(self) -> int:
        return self.hlc >> 16


def blake(use: str, data: bytes, size: int = 32) -> bytes:
    domain = b"worknode-mesh/v1/" + use.encode() + b"\0"
    return hashlib.blake2b(domain + data, digest_size=size).digest()


def unpack(data: bytes) -> Any:
    return msgpack.unpackb(data, use_list=False, strict_map_key=False)


def is_padding(op: Any) -> bool:
    while isinstance(op, tuple) and len(op) == 1:
        op = op[0]
    return isinstance(op, bytes)


def worknode(parent: bytes, key_class: int, key: bytes) -> bytes:
    return blake("worknode", parent + bytes([key_class]) + key, 16)


def open_box(cipher: bytes, context: bytes, nonce: bytes, subkey: bytes) -> Any:
    """Return the contents of a box. XChaCha20 has derived *subkey* from the nonce's first bytes."""
    try:
        plain = crypto_aead_chacha20poly1305_ietf_decrypt(
            cipher, context, bytes(4) + nonce[16:], subkey
        )
        if plain[0]:
            return unpack(zlib.decompressobj(-zlib.MAX_WBITS).decompress(plain[1:], BOX_BYTES_MAX))
    except CryptoError, zlib.error:
        raise Refused("a key in the file does not open its box") from None
    return unpack(plain[1:])


class Pruning(NamedTuple):
    """What the signer of a pruning vouches for (docs/development/formats/pruning-order.md)."""

    keeper: bytes
    floors: dict[tuple[bytes, int], int]
    kept: set[bytes]
    blanked: dict[bytes, bytes]


def read_pruning(data: bytes, mesh: bytes) -> Pruning:
    if not data:
        return Pruning(b"", {}, set(), {})
    (*order, signature), manifest = unpack(data[1 : 1 + data[0]]), data[1 + data[0] :]
    signed = b"worknode-mesh/v1/order\0" + mesh + msgpack.packb(order)
    try:
        VerifyKey(order[0]).verify(signed, signature)
    except BadSignatureError:
        raise Refused("the order of the pruning has a bad signature") from None
    if blake("manifest", manifest) != order[4]:
        raise Refused("the manifest of the pruning is not the signed one")
    _, _, floors, _, kept, blanked, *_ = unpack(manifest)
    ids = {kept[at : at + 32] for at in range(0, len(kept), 32)}
    return Pruning(order[0], {row[:2]: row[2] for row in floors}, ids, dict(blanked))


class AuditFile:
    """The log entries of an exported audit file, with every hash and signature verified."""

    def __init__(self, document: dict[str, Any]) -> None:
        self.id = bytes.fromhex(document["mesh"])
        self.entries: dict[bytes, Entry] = {}
        self.origins: dict[bytes, tuple[bytes, int, bytes]] = {}
        self.memo: dict[bytes, str | None] = {}
        #: The entries whose body in this file is the keeper's, and not the author's.
        self.blanked: set[bytes] = set()
        self.pruning = read_pruning(bytes.fromhex(document.get("pruning", "")), self.id)
        for text in document["authority"]:
            self.read(text)
        for header, signature in [
            *document["headers"],
            *(h for p in document["proofs"] for h in p),
        ]:
            self.store(bytes.fromhex(header), bytes.fromhex(signature), None)
        for node, parent, key_class, key in document["births"]:
            origin = bytes.fromhex(parent), key_class, bytes.fromhex(key)
            if worknode(*origin) != bytes.fromhex(node):
                raise Refused(f"the id of item {node} is not the hash of its stated parent and key")
            self.origins[bytes.fromhex(node)] = origin
        _, _, _, self.roots, m, _, self.recovery, *_ = self.entries[self.id].body
        self.root = blake("root-worknode", self.id, 16)
        self.single = m == 1
        ids_at: dict[tuple[bytes, int, int], set[bytes]] = {}
        for e in self.entries.values():
            if e.kind:
                ids_at.setdefault((e.author, e.lane, e.seq), set()).add(e.id)
        self.forks: dict[tuple[bytes, int], int] = {}
        for (author, lane, seq), ids in ids_at.items():
            if len(ids) > 1:
                self.forks[author, lane] = min(seq, self.forks.get((author, lane), seq))

    def read(self, text: str) -> Entry:
        """Decode a hex-encoded log entry, verify its signature and body hash, and store it."""
        header, signature, body = unpack(bytes.fromhex(text))
        return self.store(header, signature, body)

    def store(self, header: bytes, signature: bytes, body: bytes | None) -> Entry:
        _, author, lane, seq, prev, hlc, kind, leaf, _, hashed = unpack(header)
        name = blake("entry", header)
        if seq <= self.pruning.floors.get((author, lane), 0) and name not in self.pruning.kept:
            raise Refused(f"entry {name.hex()} is not among those that the pruning kept")
        if body is not None and blake("body", body) != hashed:
            if not lane or blake("body", body) != self.pruning.blanked.get(name):
                raise Refused(f"entry {name.hex()} does not match its signed body hash")
            self.blanked.add(name)
        signed = b"worknode-mesh/v1/entry\0" + (self.id if kind else bytes(32)) + header
        try:
            VerifyKey(author).verify(signed, signature)
        except BadSignatureError:
            raise Refused(f"entry {name.hex()} was not signed by its author") from None
        if not kind and name != self.id:
            raise Refused("the file's genesis (first) log entry belongs to another mesh")
        try:
            value = None if body is None else unpack(body)
        except ValueError:
            value = None
        entry = Entry(name, author, lane, seq, prev, hlc, kind, leaf, value)
        known = self.entries.get(name)
        if known is None or known.body is None:
            self.entries[name] = entry
        return entry

    # -- chains ---------------------------------------------------------------------------------

    def chain(self, entry: Entry) -> tuple[Entry, ...]:
        """
        Return the chain of grants from the mesh's root key to the author of *entry*.

        Raises Refused if the chain is incomplete or a grant exceeds its parent.
        """
        links: list[Entry] = []
        leaf = entry.leaf
        author = entry.author
        while leaf:
            link = self.entries.get(leaf)
            if link is None or link.kind != GRANT or link.body is None:
                raise Refused("the grant that authorizes the log entry is not in the audit file")
            if link.body[0] != author:
                raise Refused("a grant that the log entry relies on was issued to another key")
            links.insert(0, link)
            leaf = link.leaf
            author = link.author
        if not (author in self.roots or self.is_recovery_key(author)) or not self.single:
            raise Refused("the log entry's grant chain does not begin with the mesh's root key")
        for depth in range(len(links)):
            self.attenuates(links[: depth + 1])
        return tuple(links)

    def is_recovery_key(self, author: bytes) -> bool:
        """Whether *author* is the recovery key, which can replace a lost or stolen root key."""
        return blake("recovery", author) == self.recovery

    def attenuates(self, links: list[Entry]) -> None:
        """Check that the last grant of the chain *links* gives no more than its parent grant."""
        *above, link = links
        _, kind, _, perms, depth, nbf, exp, _, _ = link.body
        parent = above[-1].body if above else (b"", 0, (), ALL, DEPTH_MAX, 0, NEVER_MS, (), "")
        direct = dict(parent[7])
        reads = parent[3] & READ_P or any(READS_SCOPES in it.body[7] for it in above)
        bad = {
            "reading that its parent lacks": READS_SCOPES in link.body[7] and not reads,
            "more permissions than its parent": perms & ~parent[3] or perms & ~direct.get(9, ALL),
            "permissions without DELEGATE": not parent[3] & DELEGATE_P,
            "a longer validity than its parent": nbf < parent[5] or exp > parent[6],
            "a longer chain": len(links) > min(parent[4], DEPTH_MAX) or depth > parent[4],
            "another member's session": kind == SESSION and link.body[0] != link.author,
            "more grants than allowed": link.seq > direct.get(10, link.seq),
            "permissions after its deadline": link.ms >= direct.get(11, NEVER_MS + 1),
        }
        for what in (name for name, is_bad in bad.items() if is_bad):
            raise Refused(
                f"a delegated grant exceeds what its parent grant allows: it gives {what}"
            )
        self.paths(links)

    def paths(self, links: list[Entry] | tuple[Entry, ...]) -> list[list[bytes]]:
        """Return the path of item ids from the root to each subtree that the last grant covers."""
        paths = [[self.root]]
        for link in links:
            new = []
            for parent, steps, scope in link.body[2]:
                path = list(paths[parent]) if parent < len(paths) else [b""]
                for key_class, key in steps:
                    path.append(worknode(path[-1], key_class, key))
                if path[-1] != scope:
                    raise Refused(
                        "a grant's path does not lead to the subtree that it claims to cover"
                    )
                new.append(path)
            paths = new
        return paths

    # -- verdicts -------------------------------------------------------------------------------

    def why_not(self, entry: Entry) -> str | None:
        """Return why an entry is invalid under its author's grants, or None if it is valid."""
        if entry.id not in self.memo:
            self.memo[entry.id] = "it depends on itself"
            try:
                self.check(entry)
                self.memo[entry.id] = None
            except Refused as refused:
                self.memo[entry.id] = str(refused)
        return self.memo[entry.id]

    def check(self, entry: Entry) -> None:
        if entry.id == self.id:
            return
        chain = self.chain(entry)
        if not entry.lane and any(
            key not in AUTHORITY_CAVEATS for a in chain for key, _ in a.body[7]
        ):
            raise Refused("a caveat on the author's grant forbids issuing grants and revocations")
        if chain and (reason := self.why_not(chain[-1])) is not None:
            raise Refused(f"the grant that authorizes the log entry is invalid: {reason}")
        if entry.kind == GRANT:
            self.attenuates([*chain, entry])
        if chain and not chain[-1].body[5] <= entry.ms < chain[-1].body[6]:
            raise Refused("the log entry was written outside its grant's validity period")
        self.check_not_revoked(entry, chain)
        if entry.author in self.roots and self.is_past_rotation(entry):
            raise Refused("the entry was signed by a root key that the recovery key had replaced")
        fork = self.forks.get((entry.author, entry.lane))
        if entry.author in self.roots and self.rotation() is not None:
            return
        if fork is not None and entry.seq >= fork and not self.is_pinned(entry, chain):
            raise Refused("the entry is at or after a fork: its author signed two conflicting logs")

    def check_not_revoked(self, entry: Entry, chain: tuple[Entry, ...]) -> None:
        """Raise Refused if a grant in *chain* was revoked with a cutoff earlier than *entry*."""
        for revocation in list(self.entries.values()):
            if (
                revocation.kind not in (REVOKE, SEAL)
                or revocation.body is None
                or revocation.body[1]
            ):
                continue
            at = next((n for n, link in enumerate(chain, 1) if link.id == revocation.body[0]), 0)
            if at and self.has_authority(revocation, chain[:at]) and not self.is_ticket(revocation):
                rows = {row[0]: row[1 + entry.lane] for row in revocation.body[2]}
                if not self.is_before(entry, rows.get(entry.author)):
                    raise Refused(
                        f"the author's grant was revoked: {revocation.body[4] or 'no reason given'}"
                    )

    def rotation(self) -> Entry | None:
        """Return the first log entry that replaces the mesh's root keys by the recovery key."""
        rotations = [
            e for e in self.entries.values() if e.kind == ROTATE and self.is_recovery_key(e.author)
        ]
        good = [e for e in rotations if not e.leaf and e.body and e.body[0] == (e.author,)]
        return min((e for e in good if not self.why_not(e)), key=lambda e: e.seq, default=None)

    def is_keeper(self, key: bytes) -> bool:
        """Whether *key* founded the mesh or, after a rotation, leads it."""
        if self.rotation() is None:
            return key in self.roots
        signed = [e for e in self.entries.values() if e.body and self.is_recovery_key(e.author)]
        revoked = {e.body[0] for e in signed if e.kind in (REVOKE, SEAL)}
        grants = (e for e in signed if e.kind == GRANT and e.id not in revoked)
        return any((e.body[0], e.body[3]) == (key, ALL) and not self.why_not(e) for e in grants)

    def is_past_rotation(self, entry: Entry) -> bool:
        """Whether a replaced root key signed *entry* after the last entry that stays valid."""
        rotation = self.rotation()
        if rotation is None:
            return False
        tip = {row[0]: row[1 + entry.lane] for row in rotation.body[3]}.get(entry.author)
        fork = self.forks.get((entry.author, entry.lane), entry.seq + 1)
        if tip is None or entry.seq > tip[0]:
            return True
        return entry.seq >= fork and not self.is_before(entry, tip)

    def is_ticket(self, authority_entry: Entry) -> bool:
        return bool(authority_entry.leaf) and self.entries[authority_entry.leaf].body[1] == JOIN

    def has_authority(self, authority_entry: Entry, chain: tuple[Entry, ...]) -> bool:
        """
        Whether the author of *authority_entry* outranks the holder of the grants in *chain*.

        That is required to revoke those grants, to choose between the branches of the holder's
        forked log (a pin), or to restore its revoked writes (an adoption).
        """
        try:
            by = self.chain(authority_entry)
        except Refused:
            return False
        # Check the rank first: validity may depend only on lower ranks, which prevents cycles.
        if len(by) >= len(chain) or self.why_not(authority_entry) is not None:
            return False
        if by == chain[: len(by)]:
            return True
        scopes = {scope for _, _, scope in by[-1].body[2]}
        return bool(by[-1].body[3] & REVOKE_P) and all(scopes & set(p) for p in self.paths(chain))

    def is_before(self, entry: Entry, tip: tuple[int, bytes] | None) -> bool:
        """Whether *entry* is the log entry *tip* (sequence number, hash) or an ancestor of it."""
        if tip is None or entry.seq > tip[0]:
            return False
        fork = self.forks.get((entry.author, entry.lane), tip[0] + 1)
        here = self.entries.get(tip[1])
        floor = self.pruning.floors.get((entry.author, entry.lane), 0)
        while here is not None and here.seq > max(entry.seq, floor):
            here = self.entries.get(here.prev)
        if entry.seq <= floor and (tip[0] <= floor or here is not None):
            return True
        return entry.seq < fork <= tip[0] or (here is not None and here.id == entry.id)

    def is_pinned(self, entry: Entry, chain: tuple[Entry, ...]) -> bool:
        for pin in list(self.entries.values()):
            if pin.kind in (REVOKE, PIN, SEAL) and pin.body is not None:
                rows = pin.body[0] if pin.kind == PIN else pin.body[2]
                tips = [row[1 + entry.lane] for row in rows if row[0] == entry.author]
                if any(self.is_before(entry, tip) for tip in tips) and self.has_authority(
                    pin, chain
                ):
                    return True
        return False

    def adopter(self, entry: Entry) -> Entry | None:
        """Return the log entry that restored *entry* after its author was revoked, if any."""
        grants = [e for e in self.entries.values() if e.kind == GRANT and e.body is not None]
        valid_grants = [g for g in grants if g.body[0] == entry.author and self.why_not(g) is None]
        for authority_entry in list(self.entries.values()):
            for author, first, last, tip in (
                (authority_entry.body or ()) if authority_entry.kind == ADOPT else ()
            ):
                if author == entry.author and first <= entry.seq <= last:
                    above = any(
                        self.has_authority(authority_entry, (*self.chain(g), g))
                        for g in valid_grants
                    )
                    if above and self.is_before(entry, (last, tip)):
                        return authority_entry
        return None

    # -- operations -----------------------------------------------------------------------------

    def operations(self, entry: Entry, item: dict[str, Any]) -> list[tuple[Entry, Any]]:
        """Return the listed operations, each with the entry as it has that operation's tables."""
        if len(entry.body) == 7:
            is_blanked = entry.id in self.blanked
            return [(entry, op) for op in entry.body[6] if not (is_blanked and is_padding(op))]
        *frame, epoch, boxes = entry.body
        opened = {}
        first = 0
        for (count, labels, nonce, cipher), key in zip(boxes, item["keys"], strict=True):
            if key is not None:
                context = msgpack.packb((self.id, entry.author, entry.seq, epoch, labels, first))
                nodes, names, ops = open_box(cipher, context, nonce, bytes.fromhex(key))
                part = entry._replace(body=(*frame, nodes, names, ops))
                opened |= {first + at: (part, ops[at]) for at in range(count)}
            first += count
        return [opened[index] for index in item["indexes"]]

    def allows(self, entry: Entry, op: Any, by: Entry) -> bool:
        """
        Whether the grants behind the log entry *by* authorize the operation *op* of *entry*.

        *by* is *entry* itself, or the entry that restored it after its author was revoked.
        """
        session, _, _, _, nodes, names, _ = entry.body
        chain = self.chain(by)
        perms = chain[-1].body[3] if chain else ALL
        scopes = {scope for _, _, scope in chain[-1].body[2]} if chain else {self.root}
        code = op[0]
        node = nodes[op[2]]
        name = names[op[5]] if 3 <= code <= 8 else None
        for key, value in (pair for link in chain for pair in link.body[7]):
            good = {
                4: lambda v: code in v,
                5: lambda v: name is None or name in v,
                6: lambda v: entry.seq <= v,
                7: lambda v: len(chain) <= v,
                8: lambda v: session == v,
                12: lambda v: v == 1,
                13: lambda v: v == 1,
            }
            if key not in (9, 10, 11) and not (key in good and good[key](value)):
                return False
        targets = [node]
        owns = node in self.origins and self.is_owner(self.origins[node], entry.author)
        if code == 1:
            targets = [op[4]]
            needed = CREATE_P if self.is_owner((b"", op[5], op[6]), entry.author) else WRITE_P
        elif code == 2:
            needed = ARCHIVE_P if op[4] == TRASH else WRITE_P
            targets += [op[4]] if op[4] != TRASH else []
        elif code in (9, 10, 11):
            needed = CLAIM_P
        elif op[4] in (0, 1, 2, 5) and owns and perms & OWN_P:
            needed = OWN_P
        else:
            needed = OF_NAMESPACE.get(op[4], ALL + 1)
        return bool(perms & needed) and all(self.is_within(target, scopes) for target in targets)

    def is_owner(self, origin: tuple[bytes, int, bytes], author: bytes) -> bool:
        return origin[1] == 0 and origin[2][:32] == author

    def is_within(self, node: bytes, scopes: set[bytes]) -> bool:
        while node not in scopes and node in self.origins:
            node = self.origins[node][0]
        return node in scopes


def verify(document: dict[str, Any]) -> list[str]:
    """Describe each entry or operation that an audit file wrongly marks as valid."""
    mesh = AuditFile(document)
    if mesh.pruning.keeper and not mesh.is_keeper(mesh.pruning.keeper):
        raise Refused("the pruning was not signed by the mesh's keeper")
    problems = []
    # The chain from an entry to a revocation's cutoff may lead through later ones.
    entries = [mesh.read(item["entry"]) for item in document["entries"]]
    for item, entry in zip(document["entries"], entries, strict=True):
        reason = mesh.why_not(entry)
        by = entry
        if (
            reason is not None
            and entry.lane
            and (authority_entry := mesh.adopter(entry)) is not None
        ):
            reason = None
            by = authority_entry
        name = f"entry {entry.id.hex()[:8]} of {entry.author.hex()[:8]}"
        is_blanked = entry.id in mesh.blanked
        if is_blanked != item.get("blanked", False):
            problems.append(f"{name} is wrongly marked as {'whole' if is_blanked else 'blanked'}")
        if item["counts"] and reason is not None:
            problems.append(f"{name} is marked valid, but is not: {reason}")
        elif item["counts"] and entry.lane:
            ops = mesh.operations(entry, item)
            for index, ((part, op), counts) in enumerate(zip(ops, item["operations"], strict=True)):
                if counts and not mesh.allows(part, op, by):
                    problems.append(
                        f"{name}: operation {index} is marked valid, but is not authorized"
                    )
    return problems


def main() -> int:
    if len(sys.argv) != 2:
        print(__doc__)
        return 2
    document = json.loads(Path(sys.argv[1]).read_text("utf-8"))
    try:
        problems = verify(document)
    except (Refused, KeyError, ValueError, TypeError, IndexError) as error:
        problems = [f"the file is invalid: {error!r}"]
    for line in problems:
        print(line)
    count = len(document.get("entries", ()))
    if not problems:
        print(f"✓ {count} entries verified against the grants known at {document['made_at']}")
        if "pruning" in document:
            blanked = sum(item.get("blanked", False) for item in document["entries"])
            print(
                f"  the mesh is pruned: {blanked} of them have a body that only the keeper signed"
            )
    return bool(problems)


if __name__ == "__main__":
    sys.exit(main())
