"""What a member relays for others, it can neither read nor change."""

import pytest
from attrs import evolve

from capability.envelopes import OVERHEAD_BYTES, Envelopes
from capability.ids import NodeKey
from capability.keys import SeedSigner
from crdt.codec import encode
from mesh.consensus.messages import ChangeRequest
from mesh.consensus.voting import Router
from mesh.core.effects import Reply, Send
from mesh.core.errors import ProtocolViolation
from mesh.core.inputs import Now, RangeRead, ReadRemote
from mesh.core.ports import Peer
from mesh.engine.wire import decode_message, encode_message
from mesh.transfer.machine import FileTransfer
from mesh.transfer.messages import Chunk, EncryptedChunk, Read

READER, RELAY, HOLDER = (SeedSigner(bytes([n]) * 32) for n in range(3))
ROUTE = (READER.public, RELAY.public, HOLDER.public)
SECRET = b"the salaries"
NOW, SUBJECT = Now(0, 1_000), b"subject"


def sent(effects):
    sends = (it for it in effects if isinstance(it, Send))
    return {it.link: decode_message(it.data, size_max=1 << 20) for it in sends}


def envelopes(signer, *, are_needed=True):
    return Envelopes(signer, lambda: are_needed)


def machine(signer, *peers, are_needed=True):
    own = envelopes(signer, are_needed=are_needed)
    files = FileTransfer.create(signer.public, encode_message, lambda *_: [], own)
    for link, peer in enumerate(peers):
        files.ready(link, Peer(peer.public, ()), NOW)
    return files


def reading():
    """Return a requester that has found the holder behind the relay, and its request."""
    reader = machine(READER, RELAY)
    (locate,) = sent(reader.local(ReadRemote(1, SUBJECT, (HOLDER.public,), 5, 100), NOW)).values()
    (read,) = sent(reader.handle(0, Chunk(ROUTE, locate.query, 99, b""), NOW)).values()
    return reader, read


def answer_to(read, *, are_needed=True):
    holder = machine(HOLDER, RELAY, are_needed=are_needed)
    (job,) = holder.handle(0, read, NOW)
    assert job.reader == read.route[0]
    return sent(holder.local(RangeRead(job.job, 99, SECRET), NOW))[0]


def replies(effects):
    return [it.value for it in effects if isinstance(it, Reply)]


def test_only_the_requester_reads_the_answer():
    reader, read = reading()

    answer = sent(machine(RELAY, READER, HOLDER).handle(1, answer_to(read), NOW))[0]

    assert SECRET not in encode_message(answer)
    assert replies(reader.handle(0, answer, NOW)) == [(99, SECRET)]


@pytest.mark.parametrize("change", [{"offset": 0}, {"subject": b"other"}, {"query": 1}])
def test_the_answer_to_another_request_is_refused(change):
    reader, read = reading()

    swapped = evolve(answer_to(evolve(read, **change)), query=read.query)

    assert replies(reader.handle(0, swapped, NOW)) == []


@pytest.mark.parametrize(
    "forge",
    [
        lambda it: evolve(it, size=17),
        lambda it: evolve(it, envelope=it.envelope[:-1]),
        lambda it: evolve(it, envelope=b""),
        lambda it: Chunk(it.route, it.query, 99, b"made up"),
        lambda it: Chunk(it.route, it.query, 0, b""),
    ],
)
def test_a_changed_or_plain_answer_is_refused(forge):
    reader, read = reading()

    assert replies(reader.handle(0, forge(answer_to(read)), NOW)) == []


def test_a_relay_cannot_offer_another_nodes_log():
    reader = machine(READER, RELAY)
    (locate,) = sent(reader.local(ReadRemote(1, SUBJECT, (HOLDER.public,), 0, 9), NOW)).values()

    assert reader.handle(0, Chunk(ROUTE[:2], locate.query, 9, b""), NOW) == []


def test_a_plain_answer_of_a_holder_that_is_behind_is_not_passed_on():
    _, read = reading()
    plain = answer_to(read, are_needed=False)
    assert plain.data == SECRET

    passed = sent(machine(RELAY, READER, HOLDER).handle(1, plain, NOW))[0]

    assert (passed.size, passed.data) == (None, b"")


def test_a_requester_that_is_no_public_key_gets_nothing():
    read = Read((NodeKey(bytes(32)), *ROUTE[1:]), 1, SUBJECT, 0, 100)

    assert answer_to(read).size is None


def test_an_envelope_is_no_larger_than_its_file():
    data = encode_message(EncryptedChunk(ROUTE, 1, 5, bytes(6 + OVERHEAD_BYTES)))

    with pytest.raises(ProtocolViolation):
        decode_message(data, size_max=1 << 20)


def test_a_forwarded_ballot_opens_only_for_its_recipient_and_names_its_sender():
    sender, relay, leader = (Router(it.public, {}, envelopes(it)) for it in (READER, RELAY, HOLDER))
    request = ChangeRequest(7, bytes(16), bytes(16), 0, b"field", 0, encode(SECRET))

    forwarded = sender.wrap(HOLDER.public, request)

    assert SECRET not in forwarded.payload
    assert leader.unwrap(RELAY.public, forwarded) == request
    assert relay.unwrap(READER.public, forwarded) is None
    assert leader.unwrap(RELAY.public, evolve(forwarded, origin=RELAY.public)) is None
