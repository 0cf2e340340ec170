"""The checkpointer of durable graphs, without a task."""

import asyncio
import json
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

import mesh

pytestmark = pytest.mark.slow

THREAD = {"configurable": {"thread_id": "1", "checkpoint_ns": ""}}
JSON = st.recursive(
    st.none() | st.integers() | st.text() | st.text(min_size=1).map(lambda it: it * 700),
    lambda members: st.lists(members) | st.dictionaries(st.text(), members),
    max_leaves=12,
)


@pytest.fixture(autouse=True, scope="module")
def _langgraph():
    pytest.importorskip("langgraph")


class Records:
    """Gives the saver only what has come through JSON, as a resumed run gets it."""

    def __init__(self):
        from mesh.integrations.langgraph.checkpoints import Checkpoints, Saver

        self._writing = Checkpoints()
        self.reading = Checkpoints()
        self.saver = Saver(self.reading, self, "1")
        self.edit = str

    def note_read(self, namespace, *, is_blocking):
        pass

    def write(self, change):
        self.reading.add(json.loads(self.edit(json.dumps(self._writing.record_of(change)))))

    async def awrite(self, change):
        self.write(change)


def put(records, value):
    from langgraph.checkpoint.base import empty_checkpoint

    checkpoint = empty_checkpoint()
    checkpoint.update(channel_values={"notes": value}, channel_versions={"notes": 1})
    records.saver.put(THREAD, checkpoint, {}, {"notes": 1})


def test_langgraphs_conformance_suite_passes():
    conformance = pytest.importorskip("langgraph.checkpoint.conformance")

    @conformance.checkpointer_test(name="mesh")
    async def saver():
        yield Records().saver

    report = asyncio.run(conformance.validate(saver))
    offered = {name: it for name, it in report.results.items() if it.detected}
    assert {name: it.failures for name, it in offered.items() if not it.passed} == {}
    assert offered.keys() == {"put", "put_writes", "get_tuple", "list"}


@given(st.lists(JSON, max_size=4))
def test_values_come_back_from_their_stored_cells(values):
    from mesh.integrations.langgraph.cells import Cells

    writing = Cells()
    reading = Cells()
    for end in range(len(values) + 1):
        new = []
        packed = writing.pack(values[:end], new)
        reading.add(json.loads(json.dumps(new)))
        assert reading.unpack(packed) == values[:end]


@pytest.mark.parametrize("kind", ["list", "dictionary", "text"])
def test_a_growing_value_is_stored_once(kind):
    from mesh.integrations.langgraph.cells import Cells

    def stored_characters(turns):
        cells = Cells()
        new = []
        for end in range(turns):
            members = [f"{turn:>300}" for turn in range(end)]
            forms = {
                "list": members,
                "dictionary": dict.fromkeys(members),
                "text": "".join(members),
            }
            cells.pack(forms[kind], new)
        return len(json.dumps(new))

    assert stored_characters(200) <= 15 * stored_characters(20)


@pytest.mark.parametrize("name", ["this:s", "os:system", "subprocess:Popen", "builtins:type"])
def test_reading_imports_and_calls_nothing_that_a_checkpoint_names(name, tmp_path):
    records = Records()
    forged = {"$class": name, "value": ["touch", str(tmp_path / "called")]}
    records.edit = lambda text: text.replace('"placeholder"', json.dumps(forged))
    put(records, "placeholder")
    with pytest.raises(mesh.Fail, match="has not loaded"):
        records.saver.get_tuple(THREAD)
    assert "this" not in sys.modules and not list(tmp_path.iterdir())


def test_a_damaged_record_fails_with_a_way_out():
    records = Records()
    records.edit = lambda text: text.replace("long", "lone")
    put(records, "long" * 100)
    with pytest.raises(mesh.Fail, match=r"damaged.*mesh redrive"):
        records.saver.get_tuple(THREAD)
