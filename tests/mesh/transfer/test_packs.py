"""The pack format: what is encoded is decoded, and damage affects no earlier file."""

from hypothesis import given
from hypothesis import strategies as st

from mesh.node.file_subjects import pack_subject
from mesh.transfer.messages import CHUNK_BYTES, SUBJECT_BYTES_MAX
from mesh.transfer.packs import CONTENT_BYTES_MAX, FILES_MAX, decode_pack, encode_pack

FILES = st.lists(st.none() | st.binary(max_size=40), max_size=FILES_MAX)


def test_the_bytes_of_a_pack():
    assert encode_pack([b"ab", None, b""]).hex() == "000000026162ffffffff00000000"


@given(FILES, st.data())
def test_a_pack_that_is_cut_off_yields_its_whole_files(files, data):
    pack = encode_pack(files)
    assert decode_pack(pack) == files
    end = data.draw(st.integers(0, len(pack)))
    whole = sum(len(encode_pack(files[: n + 1])) <= end for n in range(len(files)))
    assert decode_pack(pack[:end]) == files[:whole]


@given(st.lists(st.sampled_from([b"\0\0\0", b"\0", b"\1", b"\xff" * 4, b"text"])).map(b"".join))
def test_any_answer_is_read_as_a_pack_and_a_rest(data):
    files = decode_pack(data)
    assert len(files) <= FILES_MAX
    assert data.startswith(encode_pack(files))


def test_the_largest_pack_fits_one_request_and_one_answer():
    assert len(pack_subject([bytes(16)] * FILES_MAX)) <= SUBJECT_BYTES_MAX
    assert len(encode_pack([bytes(CONTENT_BYTES_MAX), *[b""] * (FILES_MAX - 1)])) == CHUNK_BYTES
