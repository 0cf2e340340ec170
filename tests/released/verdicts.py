"""
What a version makes of seeded bodies, most of them slightly wrong: one line for each body.

It runs with the last release too, so it imports only the format and the rules of authorization.
"""

import hashlib
import sys
from random import Random

import msgpack
from attrs import evolve

from capability.authority import Authority
from capability.bodies import CAVEAT_FIELDS, CAVEAT_OPS, CAVEAT_SEQ, MEMBER
from capability.data_body import decode_data, parse_op
from capability.errors import FormError
from capability.ids import CLASS_OWN, CLASS_SHARED, TRASH, worknode_id
from capability.permissions import ALL
from mesh.replica.state.authorize import authorize_op
from mesh.worknode.state.origins import Origin, Origins

ROOT, UNKNOWN, AUTHOR = b"r" * 16, b"u" * 16, b"a" * 32
ODD = (
    None,
    True,
    -1,
    0,
    1,
    7,
    2**63,
    -(2**63),
    1.5,
    "",
    "x",
    b"",
    ROOT,
    (),
    ((),),
    (0, 1),
    [1] * 300,
)
VALUES = (None, True, 5, "text", "x" * 5_000, b"b", (0, 1, "a"), (0, *range(300)))
DOTS = ((), (), ((1, 0),), ((-1, 0), (1, 2)))
CAVEATS = ((), (), (), ((CAVEAT_FIELDS, ("a",)),), ((CAVEAT_OPS, (2, 8)),), ((CAVEAT_SEQ, 1),))


def a_tree(random):
    """Return origins below the root, and below an item that has not arrived."""
    origins = {}
    for number in range(12):
        key = (CLASS_OWN, AUTHOR + bytes([number]) * 16) if number % 2 else (CLASS_SHARED, b"k")
        origin = Origin(random.choice([ROOT, ROOT, UNKNOWN, *origins]), *key)
        origins[worknode_id(*origin)] = origin
    return origins


def an_op(random, nodes, origins):
    at, pick = random.randrange(len(nodes)), random.choice
    field = random.randrange(8), random.randrange(2)
    shapes = (
        (*origins[nodes[at]], "task", 0, pick((0, 1)), b""),
        (pick((*nodes, TRASH)), b"p"),
        (*field, pick(VALUES)),
        (*field, pick(VALUES), pick(DOTS)),
        (*field, pick(DOTS)),
        (1, 60_000),
        (pick(DOTS),),
        (1, True, pick(VALUES)),
    )
    op = [random.randrange(14), pick((0, 0, 0, 3)), at, pick(DOTS), *pick(shapes)]
    if random.random() < 0.2:
        op[random.randrange(len(op))] = pick(ODD)
    return op


def a_body(random, origins):
    nodes = random.sample(sorted(origins), 3)
    ops = [an_op(random, nodes, origins) for _ in range(random.choice((1, 3, 7, 8, 20)))]
    body = [b"", [b"e" * 32], 1, b"", nodes, ["a", "b"], ops]
    if random.random() < 0.1:
        body[random.randrange(len(body))] = random.choice(ODD)
    encoded = bytearray(msgpack.packb(body))
    if random.random() < 0.1:
        encoded[random.randrange(len(encoded))] = random.randrange(256)
    return bytes(encoded)


def verdicts(seed, count):
    random = Random(seed)
    tree = a_tree(random)
    # One object for all bodies, so that its caches are used.
    origins = Origins(ROOT, tree)
    full = Authority(b"", AUTHOR, MEMBER, (ROOT,), ALL, 0, 0, 1, (), None, (), None, None)
    for _ in range(count):
        body = a_body(random, tree)
        authority = evolve(
            full,
            scopes=(random.choice([ROOT, *sorted(tree)[:3]]),),
            perms=random.choice((ALL, random.getrandbits(16))),
            caveats=random.choice(CAVEATS),
        )
        try:
            data = decode_data(body)
        except FormError:
            yield "refused"
            continue
        ops = [parse_op(data, index) for index in range(len(data.ops))]
        found = [
            authorize_op(
                op, authority=authority, author=AUTHOR, session=b"", seq=2, origins=origins
            )
            for op in ops
            if op is not None
        ]
        digest = hashlib.sha256(repr((ops, found)).encode()).hexdigest()[:16]
        yield " ".join([digest, *(it.verdict.name for it in found)])


if __name__ == "__main__":
    print(*verdicts(*map(int, sys.argv[1:])), sep="\n")
