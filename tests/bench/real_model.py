"""
`python -m tests.bench.real_model`: the swarm guide's first program on google/flan-t5-small.

It needs `torch` and `transformers`, and downloads the model. Only the guide's `model.py` is
replaced. The program runs twice: each result must equal what the model returned for that input,
and the second run must make no call.
"""

import io
import re
import sys
import tempfile
from contextlib import chdir, redirect_stdout
from functools import partial
from pathlib import Path
from types import SimpleNamespace

from anyio import to_thread
from attrs import asdict, frozen

import mesh

NAME = "google/flan-t5-small"
THINGS = ("kettle", "lamp", "phone", "chair", "coat", "bike", "radio", "tent", "desk", "watch")
FORMS = ("I love this {}.", "The {} broke in a day.", "A fine {}!", "The worst {} ever.")
REVIEWS = [{"text": form.format(thing)} for thing in THINGS for form in FORMS]


@frozen
class Label:
    mood: str
    embedding: list[float]


def main() -> None:
    from transformers import AutoModelForSeq2SeqLM, AutoTokenizer

    tokenizer = AutoTokenizer.from_pretrained(NAME)
    network = AutoModelForSeq2SeqLM.from_pretrained(NAME)
    calls: list[tuple[str, Label]] = []

    def infer(text: str) -> Label:
        tokens = tokenizer(f"Is this review positive or negative? {text}", return_tensors="pt")
        [answer] = network.generate(**tokens, max_new_tokens=4)
        embedding = network.encoder(**tokens).last_hidden_state[0].mean(0).tolist()
        return Label(tokenizer.decode(answer, skip_special_tokens=True), embedding)

    async def classify(text: str) -> tuple[Label, float]:
        calls.append((text, label := await to_thread.run_sync(infer, text)))
        return label, 0.0

    sys.modules["model"] = SimpleNamespace(REVIEWS=REVIEWS, classify=classify)
    mesh.init = partial(mesh.init, listen=[], mdns=False)
    guide = (Path(__file__).parents[2] / "docs/start/python-swarm.md").read_text()
    [program] = re.findall(r"```python\n(# labels\.py\n.*?)```", guide, re.DOTALL)
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        for _ in range(2):
            with redirect_stdout(io.StringIO()) as output:
                exec(program, {"__name__": "__main__"})
            printed = [line.partition(" ")[2] for line in output.getvalue().splitlines()]
            assert len(calls) == len(REVIEWS)
            assert sorted(printed) == sorted(f"{text} {asdict(label)}" for text, label in calls)
    for text, label in calls:
        print(f"{label.mood:10}{len(label.embedding)} numbers  {text}")


if __name__ == "__main__":
    main()
