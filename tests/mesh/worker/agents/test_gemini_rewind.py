"""The rewind that a stopped Gemini CLI appends. The lines have the form of version 0.72.0."""

import json
from random import Random

from mesh.worker.agents.gemini import undo_rewind


def test_only_a_final_rewind_over_answers_is_undone(tmp_path):
    random, chat, undone = Random(0), tmp_path / "chat.jsonl", 0
    for _ in range(200):
        kinds = random.choices(("user", "gemini"), k=random.randint(1, 5))
        target, goes_on = random.randrange(len(kinds) + 1), random.random() < 0.3
        text = '\n{"$rewindTo":"m-0"}\n"type":"gemini"'
        records = [
            {"sessionId": "s"},
            *({"id": f"m-{n}", "type": kind, "content": text} for n, kind in enumerate(kinds)),
            {"$rewindTo": f"m-{target}"},
            *[{"$set": {"lastUpdated": "now"}}] * random.randrange(3),
            *[{"id": "next", "type": "user"}] * goes_on,
        ]
        size = chat.write_text("".join(json.dumps(it, separators=",:") + "\n" for it in records))
        undo_rewind(chat)
        if "gemini" in kinds[target:] and not goes_on:
            records[len(kinds) + 1], undone = {"$set": {}}, undone + 1
        assert list(map(json.loads, chat.read_text().splitlines())) == records
        assert chat.stat().st_size == size
    assert undone
