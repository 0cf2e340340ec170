"""Files and output reach the readers of their item, also through a member that is none."""

import random
from types import SimpleNamespace

import pytest

from capability.ids import NodeKey, WorknodeId
from mesh.core.errors import MeshError, NotFound
from mesh.features.files import attach
from mesh.node.output_server import OutputServer, RunKey, parse_poll, poll_subject, read_subject
from mesh.storage.blobs import BlobStore
from mesh.storage.run_output import output_path
from mesh.transfer.messages import CHUNK_BYTES
from mesh.worknode.syntax.text import id_text
from tests.restricted.site import INTERNAL, PUBLIC, open_site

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


@pytest.mark.full
@pytest.mark.parametrize("role", ["worker", "runner"])
def test_a_members_file_reaches_another_member_from_a_full_readers_copy(role):
    with open_site(role) as site:
        site.cluster.invite("other", under=PUBLIC, role="worker")
        task = site.office.create("Page", under=PUBLIC)
        site.cluster.converge()
        site.rent.claim(task)
        file = site.rent.attach(task, data=b"a drawing", name="file")[0]
        site.until(lambda: stores(site, "office", file))
        site.cluster.stop("rent")
        blobs = BlobStore.of(site.cluster.home("other"))
        blobs.remove(bytes.fromhex(file["sha256"]))

        with site.cluster.connect("other") as other:
            assert other.file_read(file["id"]) == b"a drawing"


@pytest.mark.full
@pytest.mark.parametrize("proof", [bytes(32), None], ids=["wrong", "missing"])
def test_a_record_with_the_hash_of_another_projects_file_gets_no_content(site, monkeypatch, proof):
    page = site.office.create("Page", under=INTERNAL)
    secret = site.office.attach(page, data=b"salaries", name="file")[0]
    task = site.office.create("Page", under=PUBLIC)
    site.cluster.converge()
    forged = SimpleNamespace(digest=bytes.fromhex(secret["sha256"]), size=8, proof=proof)
    honest = attach.record_writes
    monkeypatch.setattr(
        attach, "record_writes", lambda node, new, _, at_ms: honest(node, new, forged, at_ms)
    )
    file = site.rent.attach(task, data=b"anything", name="file")[0]
    site.cluster.converge()

    with pytest.raises(MeshError):
        site.rent.file_read(file["id"])
    with pytest.raises(NotFound, match="its author has not had"):
        site.office.file_read(file["id"])

    assert file["sha256"] == secret["sha256"]
    assert not stores(site, "rent", secret)


def stores(site, name, file):
    return BlobStore.of(site.cluster.home(name)).has(bytes.fromhex(file["sha256"]))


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
