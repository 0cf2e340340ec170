"""
Label each review of a CSV file: `python label_reviews.py reviews.csv labels.csv`.

Results are stored in the folder `home`. A second run calls the model only for the rows that are new
or edited, and a run that was interrupted goes on where it stopped. The exit code is 1 if a row
has failed.
"""

import asyncio
import csv
import sys
from pathlib import Path

import mesh

MOODS = ("good", "bad")


async def ask_model(text: str) -> str:
    """Stand in for a paid call."""
    print(f"calling the model for {text!r}")
    await asyncio.sleep(0.2)
    return "bad" if "broke" in text.lower() else "good"


async def label(task: mesh.Task) -> str:
    text = task.input["text"]
    if not text:
        raise mesh.Fail("the review is empty")  # Unlike other exceptions, this causes no retry.
    return await ask_model(text)


async def labelled(rows: list[dict[str, str]]) -> list[dict[str, str]]:
    """Return the rows in their order, each with its mood or the stage in which it has ended."""
    moods = {}
    async with mesh.init(home="home") as m:
        swarm = await m.create("Reviews", kind="swarm", key="reviews")
        serving = asyncio.create_task(m.serve(label, under=swarm, jobs=4))
        async for done in m.map(rows, under=swarm, key="reviews", by_input=True):
            moods[done.index] = done.result if done.stage == "done" else done.stage
        serving.cancel()
    return [{**row, "mood": moods[index]} for index, row in enumerate(rows)]


def main(source: Path, target: Path) -> None:
    with source.open(newline="", encoding="utf-8-sig") as file:
        # Spreadsheets separate their columns by commas, semicolons or tabs.
        separator = max(",;\t", key=file.readline().count)
        file.seek(0)
        reader = csv.DictReader(file, delimiter=separator)
        columns = list(reader.fieldnames or ())
        if "text" not in columns:
            sys.exit(f"{source} has no column named text; its columns are {columns}")
        rows = []
        for row in reader:
            if None in row:
                sys.exit(f"line {reader.line_num} of {source} has too many cells; quote its text")
            rows.append(row)
    results = asyncio.run(labelled(rows))
    with target.open("w", newline="", encoding="utf-8") as file:
        writer = csv.DictWriter(file, dict.fromkeys([*columns, "mood"]), delimiter=separator)
        writer.writeheader()
        writer.writerows(results)
    print(f"wrote {len(results)} rows to {target}")
    if failed := sum(row["mood"] not in MOODS for row in results):
        sys.exit(f"{failed} of them have failed; see why with: mesh --home home report")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit("usage: python label_reviews.py SOURCE.csv TARGET.csv")
    main(Path(sys.argv[1]), Path(sys.argv[2]))
