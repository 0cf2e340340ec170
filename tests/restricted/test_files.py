"""Files and output reach the readers of their item, also through a member that is none."""

import random

import pytest

from capability.ids import NodeKey, WorknodeId
from mesh.node.output_server import OutputServer, RunKey, parse_poll, poll_subject, read_subject
from mesh.storage.run_output import output_path
from mesh.transfer.messages import CHUNK_BYTES
from mesh.worknode.syntax.text import id_text
from tests.restricted.site import INTERNAL, PUBLIC

OWN, READER, RELAY = (NodeKey(bytes([n]) * 32) for n in range(3))


@pytest.mark.full
def test_a_large_file_is_copied_to_its_readers_through_one_that_is_none(site):
    site.cluster.invite("branch")
    site.cluster.unlink("office", "branch")
    content = random.Random(1).randbytes(2 * CHUNK_BYTES + 1)
    files = {
        place: site.office.attach(site.office.create("Page", under=place), data=data, name="file")[
            0
        ]
        for place, data in ((INTERNAL, content), (PUBLIC, b"text"))
    }

    def copies():
        return {
            name: len([it for it in site.cluster.home(name).rglob("*") if it.name.endswith(ends)])
            for name in site.cluster.names
        }

    ends = tuple(it["sha256"][-16:] for it in files.values())
    site.until(lambda: copies() == {"office": 2, "rent": 1, "branch": 2})


async def test_a_watch_is_only_its_readers_and_ends_with_the_right(tmp_path, autojump_clock):
    server = OutputServer(tmp_path, OWN)
    run, session = RunKey(WorknodeId(bytes(16)), OWN, 1), b"session1"
    path = tmp_path / output_path(tmp_path, id_text(run.task), 1)
    path.parent.mkdir(parents=True)

    async def poll(reader, *, may_read):
        with path.open("ab") as file:
            file.write(b"line\n")
        subject = poll_subject(OWN, session, [], may_hold=False)
        answer = await server.answer(subject, 0, CHUNK_BYTES, reader, lambda _: may_read)
        return parse_poll(answer)[1]

    await server.answer(read_subject(run, session), 0, CHUNK_BYTES, READER, lambda _: True)

    assert await poll(RELAY, may_read=True) == []
    assert await poll(READER, may_read=True) != []
    assert await poll(READER, may_read=False) == []
