"""Merges over arbitrary version graphs, including criss-cross ones."""

from types import SimpleNamespace

from hypothesis import example, given
from hypothesis import strategies as st

from capability import ops
from crdt.cells import DotCell
from crdt.text import has_conflict
from mesh.worknode.syntax.text_versions import (
    VERSION_CELLS,
    TextHistory,
    live_versions,
    new_version,
)

FIELD, BASE = "description", [f"old {n}" for n in range(6)]
REPLICA, POSITION = st.integers(0, 2), st.integers(0, 20)
STEPS = st.lists(st.tuples(st.sampled_from(["insert", "replace", "sync"]), REPLICA, POSITION))


def read(edits):
    """Return the cells, the stored text and the merged text of a replica that has *edits*."""
    dead = {dot for _, _, kills in edits.values() for dot in kills}
    live = {dot: (dot, version) for dot, (_, version, _) in edits.items() if dot not in dead}
    cells = {VERSION_CELLS[FIELD]: DotCell(live)}
    texts = ["\n".join(BASE), *(edits[dot][0] for dot in sorted(edits))]
    payloads = [ops.Register(ops.NS_PLAIN, FIELD, text) for text in texts]
    payloads += [ops.MultiValue(*VERSION_CELLS[FIELD][:2], item[1], ()) for item in edits.values()]
    history = TextHistory(FIELD, [SimpleNamespace(payload=item) for item in payloads])
    versions = live_versions(cells, FIELD, texts[-1])
    return cells, texts[-1], history.merged(versions) if versions else texts[-1]


@given(STEPS)
# Both sides have seen two insertions in one order, and their merged ancestor has the other.
@example([
    ("insert", 1, 11), ("sync", 0, 0), ("insert", 0, 1), ("insert", 2, 7), ("replace", 1, 0),
    ("sync", 1, 1), ("sync", 1, 6), ("insert", 2, 1), ("sync", 0, 2), ("sync", 1, 0),
    ("replace", 1, 1), ("replace", 0, 2),
])  # fmt: skip
def test_replicas_converge_and_lose_no_edit(steps):
    replicas, added, removed = [{}, {}, {}], set(BASE), set()
    for dot, (action, replica_index, position) in enumerate(steps):
        edits = replicas[replica_index]
        if action == "sync":
            edits.update(replicas[position % 3])
            continue
        cells, stored, text = read(edits)
        lines = text.split("\n")
        at = position % len(lines)
        if action == "replace" and lines[at][:1].isalpha():
            removed.add(lines.pop(at))
        added.add(f"new {dot}")
        text = "\n".join([*lines[:at], f"new {dot}", *lines[at:]])
        version = new_version(b"", FIELD, text, cells, stored).value
        edits[dot] = text, version, tuple(cells[VERSION_CELLS[FIELD]].dots)

    first, second, third = replicas
    [text] = {read(edits)[2] for edits in (first | second | third, third | first | second)}
    assert added - removed <= set(text.split("\n"))
    assert has_conflict(text) or not removed & set(text.split("\n"))
