"""The logs of coding agents, read as transcripts."""

from __future__ import annotations

import json
import random
from contextlib import closing
from pathlib import Path

import pytest

from mesh.features.files.log_reader import OUTPUT_BYTES_MAX, LogSource
from mesh.features.files.transcript import entries_of, text_of
from mesh.storage.attempt_logs import LogWriter, log_path
from tests.mesh.features.files.transcripts import RECORDED, recorded, said
from tests.mesh.features.members import mesh_of

AGENTS = ("claude", "codex", "gemini", "opencode")


@pytest.mark.parametrize("agent", AGENTS)
def test_a_run_reads_as_calls_results_and_messages(agent: str) -> None:
    text = text_of(entries_of(recorded(f"{agent}-done")))
    assert "/home/user/p/hello.txt\n" in text
    assert "cat hello.txt\n    hello\nagent: Added hello.txt.\n" in text.replace("'", "")
    assert text.endswith("note: finished\n")
    assert "{" not in text


@pytest.mark.parametrize("agent", AGENTS)
@pytest.mark.parametrize("case", ["refused", "login"])
def test_errors_are_shown(agent: str, case: str) -> None:
    kinds = {entry["kind"] for entry in entries_of(recorded(f"{agent}-{case}"))}
    assert "error" in kinds
    assert "output" not in kinds


def test_other_output_is_kept_as_it_is() -> None:
    log = 'plain\n\n{"type": "result", "value": 1}\n{not json\n[1]\nno line end'
    assert entries_of(log) == [{"kind": "output", "text": log}]


def test_a_streamed_message_is_joined_and_a_long_result_abridged() -> None:
    events = [
        {"type": "message", "role": "assistant", "content": piece, "delta": True}
        for piece in ("Hel", "lo", "\n", "error: no \ud800")
    ]
    output = "\n".join(map(str, range(100)))
    events.append({"type": "tool_result", "tool_id": "1", "output": output})
    text = text_of(entries_of("\n".join(map(json.dumps, events))))
    assert text.startswith("agent: Hello\n    error: no ?\n    0\n")
    assert "    9\n    … 80 more lines …\n    90\n" in text


def test_terminal_escapes_and_images_do_not_disturb() -> None:
    content = [{"type": "text", "text": "\x1b[31mred\x1b[0m"}, {"type": "image", "source": {}}]
    event = {"type": "user", "message": {"content": [{"type": "tool_result", "content": content}]}}
    assert text_of(entries_of("\x1b[?2004h" + json.dumps(event))) == "    red\n    [image]\n"


def damaged(value: object, rng: random.Random) -> object:
    if rng.random() < 0.1:
        return rng.choice([None, 1, True, "x", [], {}, [None], {"type": []}])
    if isinstance(value, dict):
        return {key: damaged(one, rng) for key, one in value.items() if rng.random() < 0.95}
    return [damaged(one, rng) for one in value] if isinstance(value, list) else value


def test_events_of_any_shape_give_text() -> None:
    rng = random.Random(1)
    lines = [
        line for path in sorted(RECORDED.glob("*.jsonl")) for line in path.read_text().split("\n")
    ]
    events = [json.loads(line) for line in lines if line.startswith("{")]
    for _ in range(30):
        entries = entries_of("\n".join(json.dumps(damaged(event, rng)) for event in events))
        assert text_of(entries).encode()
    assert entries_of('{"a":' * 100_000)[0]["kind"] == "output"


async def test_following_never_splits_an_event(tmp_path: Path) -> None:
    path, rng = tmp_path / "log", random.Random(2)
    log = "".join(said(f"línea {number}") for number in range(20)).encode()
    text, place, size = "", 0, 0
    while place < len(log):
        size += rng.randrange(100)
        path.write_bytes(log[:size])
        chunk = await LogSource.of_file(path, is_over=False).transcript(place, 100)
        text, place = text + chunk["text"], chunk["place"]
    assert text == "".join(f"agent: línea {number}\n" for number in range(20))


async def test_an_oversized_event_is_passed_over(tmp_path: Path) -> None:
    path = tmp_path / "log"
    path.write_text(said("first") + said("x" * 2 * OUTPUT_BYTES_MAX) + said("last"))
    source, texts, chunk = LogSource.of_file(path, is_over=True), [], {"place": 0, "over": False}
    while not chunk["over"]:
        chunk = await source.transcript(chunk["place"], 100)
        texts.append(chunk["text"][:27])
    assert texts == ["agent: first\n", "note: an event is too large", "agent: last\n"]
    assert (await source.transcript(None, 100))["text"] == "agent: last\n"


async def test_logs_gives_the_last_entries_of_the_transcript(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("task")
        with closing(LogWriter(log_path(mesh.anna.node.home.path, task, 1))) as log:
            log.write(recorded("codex-done"))
        chunk = await mesh.anna.do("logs", name=task, transcript=True, lines=2)
    assert chunk["text"] == "agent: Added hello.txt.\nnote: finished\n"
