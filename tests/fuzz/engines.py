"""Fuzz targets for the engine: hellos from strangers, and members' messages in any order."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from capability.entry import Entry
from capability.frontier import FrontierRow
from capability.ids import ZERO_ID
from mesh.core.inputs import (
    DialFailed,
    Found,
    Input,
    LinkClosed,
    Measured,
    OutboxDrained,
    OutboxFull,
    Seal,
    Submit,
    SyncNow,
    Tick,
)
from mesh.core.writes import AddToSet, Append, Create, SetRegister
from mesh.engine.wire import encode_message
from mesh.gossip.messages import (
    Entries,
    ForkProof,
    Get,
    GetById,
    GetHeaders,
    Goodbye,
    GoodbyeCode,
    Graft,
    GraftItem,
    Have,
    HaveItem,
    Headers,
    Join,
    Message,
    NeedFull,
    Prune,
    Push,
    Range,
    Roots,
    RootsReply,
    Rows,
)
from tests.fuzz.packed import pack, unpack
from tests.fuzz.resigning import Resigner, resigned
from tests.fuzz.scene import ANN, BOB, EVE, KEYS, LEAD, MAD, NEW, Stage, proof_of, scene
from tests.fuzz.target import KIB, InvariantError, Target

#: The most steps per input, and the longest time between two.
STEPS_MAX: Final = 24
WAIT_MS_MAX: Final = 120_000
#: Limit on the bytes that the node sends in response to one input.
SENT_BYTES_MAX: Final = 24 << 20


# -- the hello of somebody new

_HONEST, _STRANGER = b"\1", b"\0"


def _greeting(data: bytes) -> None:
    """
    Fuzz one hello. After a 1 byte, a ticket's bearer re-signs the chain with its keys.

    After a 0 byte, Eve has no ticket and must be refused, even if she replays others' messages.
    """
    bears, data = data[:1] == _HONEST, data[1:]
    stage, here = Stage(), scene()
    stage.open(NEW, KEYS[NEW] if bears else EVE)
    if bears:
        data = resigned(data, Resigner(here.mesh.id, (KEYS[NEW], here.join_key)))
    stage.send(NEW, data)
    if stage.is_accepted(NEW) and not bears:
        raise InvariantError("a peer without a ticket was accepted")
    stage.check()


def _greeting_seeds() -> Iterator[bytes]:
    here, stage = scene(), Stage()
    hello = encode_message(stage.hello(Join(here.chain, proof_of(here.join_key, KEYS[NEW].public))))
    yield _HONEST + hello
    # A proof for another node's key, and a chain without a proof.
    stolen = proof_of(here.join_key, KEYS[MAD].public)
    yield _STRANGER + encode_message(stage.hello(Join(here.chain, stolen)))
    yield _STRANGER + encode_message(stage.hello(Join(here.chain[:-1], b"")))
    yield _STRANGER + encode_message(stage.hello())
    yield _STRANGER + encode_message(Goodbye(GoodbyeCode.SHUTTING_DOWN, "bye"))


# -- a conversation


def _engine(data: bytes) -> None:
    """
    Run the script [keys, step…]. With keys 0, attackers sign only with their own keys.

    In that case they must not be able to make Ann disconnect the honest member Bob.
    """
    try:
        script = unpack(data)
    except ValueError, RecursionError:
        return
    if not isinstance(script, list) or not script:
        return
    stage, here = Stage(), scene()
    for link in (MAD, LEAD, BOB):
        stage.open_with_hello(link)
    stage.open(NEW)
    own = script[0] == 0
    signers = (KEYS[MAD], KEYS[LEAD], KEYS[NEW])
    extra = () if own else (ANN, KEYS[BOB], here.join_key)
    resigner = Resigner(here.mesh.id, (*signers, *extra))
    for step in script[1 : STEPS_MAX + 1]:
        if isinstance(step, list) and step:
            _step(stage, resigner, step)
    if own and not stage.is_accepted(BOB):
        raise InvariantError("another peer's messages closed Bob's link")
    if stage.sent_bytes > SENT_BYTES_MAX:
        raise InvariantError(f"{stage.sent_bytes} bytes were sent")
    stage.check()


def _step(stage: Stage, resigner: Resigner, step: list[Any]) -> None:
    kind, link, content, *_ = (*step, None, None, None)
    number = link if isinstance(link, int) and link >= 0 else 0
    match kind:
        case 0:
            stage.send(number % BOB, content if isinstance(content, bytes) else b"")
        case 1 | 2:
            _send(stage, resigner, number % BOB, content, answers=kind == 2)
        case 3:
            stage.mono_ms += number % WAIT_MS_MAX
            stage.batch(Tick())
        case 4:
            stage.batch(LinkClosed(number % BOB, "gone"))
            (stage.open if number % 2 else stage.open_with_hello)(number % BOB)
        case 5:
            stage.batch(_inputs(stage)[number % len(_inputs(stage))])


def _send(stage: Stage, resigner: Resigner, link: int, message: Any, *, answers: bool) -> None:
    """Send a peer's message. With *answers*, it gets the number of the last request."""
    if not isinstance(message, list):
        return
    if answers and message[:1] == [4] and len(message) == 5:
        message = [*message[:3], stage.nonces.get(link, 0), message[4]]
    elif answers and len(message) > 1 and link in stage.asked:
        message = [message[0], stage.asked[link], *message[2:]]
    try:
        data = resigner.message(message)
    except ValueError:
        return
    stage.send(link, data)


def _inputs(stage: Stage) -> tuple[Input, ...]:
    node, request = scene().node, stage.host.next_request()
    return (
        OutboxFull(MAD),
        OutboxDrained(MAD),
        OutboxFull(LEAD),
        OutboxDrained(LEAD),
        Measured(MAD, 1.5),
        SyncNow(request),
        Seal(request),
        DialFailed(("10.0.0.7", 7), "no answer"),
        Found(("10.0.0.8", 7), "fuzz"),
        Submit(request, (SetRegister(node, 0, "title", "mine"),)),
        Submit(request, (AddToSet(node, 0, "tags", "y"), Append(node, 0, "log", 1)), "local"),
        Submit(request, (Create(node, "task", b"%d" % request),)),
    )


def _script(*steps: list[Any], keys: int = 0) -> bytes:
    return pack([keys, *steps])


def _as_value(message: Message) -> Any:
    return unpack(encode_message(message))


def _messages() -> Iterator[Message]:
    here = scene()
    mad, lead = KEYS[MAD].public, KEYS[LEAD].public
    first, second, *_ = here.entries
    encoded = tuple(entry.encode() for entry in here.entries)
    yield Push(encoded[:2])
    yield Push(encoded[1:2])
    yield Push(encoded[2:4])
    yield Push(encoded[4:5])
    yield Push(encoded[6:7])
    yield Push(encoded[7:])
    yield Roots(b"a" * 32, b"d" * 32, 7)
    yield RootsReply(b"a" * 32, b"d" * 32, 7, equal=False)
    rows = tuple(
        sorted(
            (
                FrontierRow(lead, 1, 2, second.id, b""),
                FrontierRow(mad, 1, 2, here.entries[6].id, b""),
                FrontierRow(lead, 0, 1, here.entries[2].id, b""),
                FrontierRow(here.mesh.root.public, 0, 900, b"h" * 32, b""),
                FrontierRow(KEYS[BOB].public, 1, 3, b"h" * 32, b"p" * 32),
            ),
            key=lambda row: (row.lane, row.author),
        )
    )
    yield Rows(1, b"", 0, last=True, rows=rows)
    yield Rows(1, b"b" * 32, 0, last=False, rows=rows[:2])
    yield NeedFull(1)
    yield Get(1, (Range(here.mesh.root.public, 0, 1, 9), Range(lead, 1, 1, 2)), 1 << 20)
    yield Entries(1, encoded[:1], done=False)
    yield Entries(1, encoded[1:], done=True)
    yield GetById(1, (here.mesh.id, first.id, ZERO_ID))
    yield GetHeaders(1, here.mesh.root.public, 0, (1, 2, 9))
    yield Headers(1, lead, 1, (first.signed_header, second.signed_header, None))
    yield Goodbye(GoodbyeCode.SHUTTING_DOWN, "bye")
    yield from (_fork(*halves) for halves in here.forks)
    held = (
        HaveItem(0, 0, 900, 0),
        HaveItem(0, 1, 3, 4),
        HaveItem(1, 1, 1 << 40, 1),
        HaveItem(9, 1, 1, 1),
    )
    yield Have(0, (lead, mad), held)
    yield Have(0, (), held[1:3])
    yield Graft(tuple(sorted((GraftItem(lead, 1, 0), GraftItem(mad, 1, 1 << 40)), key=_author_of)))
    yield Prune(tuple(sorted((lead, mad))), rest=True)
    yield Push(encoded[:1], 254)


def _author_of(missed: GraftItem) -> bytes:
    return missed.author


def _fork(one: Entry, two: Entry) -> ForkProof:
    low, high = sorted((one.signed_header, two.signed_header), key=lambda half: half.id)
    return ForkProof(low, high)


def _engine_seeds() -> Iterator[bytes]:
    messages = [_as_value(message) for message in _messages()]
    wait: list[Any] = [3, 7_000]
    for keys in (0, 1):
        for message in messages:
            for link in (MAD, LEAD):
                yield _script([1, link, message], wait, [2, link, message], keys=keys)
        yield _script(*([1, LEAD, message] for message in messages[:6]), wait, wait, keys=keys)
        yield _script(*([1 + n % 2, MAD, m] for n, m in enumerate(messages)), wait, keys=keys)
    roots, reply, rows = messages[6:9]
    for link in (MAD, LEAD):
        asked = [[2, link, message] for message in (rows, *messages[11:13], *messages[15:17])]
        yield _script([1, link, roots], *asked, wait, *asked, wait)
        yield _script(wait, [2, link, reply], *asked, wait, [2, link, reply], *asked[::-1])
    here = scene()
    hello = Stage().hello(Join(here.chain, proof_of(here.join_key, KEYS[NEW].public)))
    yield _script([1, NEW, _as_value(hello)], [1, NEW, messages[0]], wait, keys=1)
    yield _script([0, MAD, b"\x90"], [4, MAD], *([5, n] for n in range(12)), wait)


TARGETS: Final = (
    Target(
        "greeting", _greeting, _greeting_seeds, size_max=8 * KIB, memory=(4 << 20, 400), prefix=1
    ),
    Target("engine", _engine, _engine_seeds, size_max=12 * KIB, memory=(16 << 20, 2_000)),
)
