"""
Parents that wait for children of each kind: `python fanning_out.py FOLDER begin|resume`.

The first half ends as a kill does. The second prints what the tasks have paid and returned.
"""

import json
import os
import sys
import threading
import time
from pathlib import Path

import mesh

PARENTS = ("plain", "keyed", "swarm", "restarted", "moved")
WAIT_S = 120
app = mesh.App("Wiki")


def write(task, name):
    def pay():
        with Path("payments").open("a") as file:
            file.write(f"{name}\n")
        task.spend(cost=1)

    task.step("pay", pay)
    # The first child is done before the upgrade, and the second after it.
    if name.endswith("2"):
        task.receive()
    return name


section = app.handler(name="section")(write)
apart = app.handler(name="apart", swarm="Apart")(write)


@app.handler(retries=0)
def article(task, kind):
    if kind == "restarted":
        task.restart("part")
    options = {"key": "shared"} if kind == "keyed" else {}
    child = apart if kind == "swarm" else section
    return child.map(task, [f"{kind} 1", f"{kind} 2"], **options)


def children(m, stage):
    return [it for it in m.list(kind="task", stage=stage) if it["handler"] != "article"]


def begin(m):
    for name in ("Client", "Other"):
        m.create(name, kind="swarm", under=app.swarm(m))
    m.set_budget("/Wiki/Client", cost=100, per_task=1.5)
    for kind in PARENTS:
        article.submit(m, kind, key=kind, under="/Wiki/Client")
    threading.Thread(target=lambda: app.serve(m, jobs=4, linger=0), daemon=True).start()
    end_s = time.monotonic() + WAIT_S
    while not len(children(m, "done")) == len(children(m, "waiting")) == len(PARENTS):
        assert time.monotonic() < end_s
        time.sleep(0.1)
    os._exit(0)


def resume(m):
    tasks = {kind: article.submit(m, kind, key=kind) for kind in PARENTS}
    m.move(tasks["moved"], under="/Wiki/Other")
    for child in children(m, "waiting"):
        m.send(child, "go on")
    app.serve(m, jobs=4, linger=0, until_empty=True)
    outcome = {
        "results": {kind: m.result(task, 1) for kind, task in tasks.items()},
        "payments": sorted(Path("payments").read_text().splitlines()),
        "children": len(children(m, None)),
        "counted": m.show("/Wiki/Client")["budgets"][0]["used"]["cost_usd"],
    }
    print(json.dumps(outcome))


if __name__ == "__main__":
    os.chdir(sys.argv[1])
    with mesh.init(home=Path("home").absolute(), listen=(), mdns=False) as session:
        {"begin": begin, "resume": resume}[sys.argv[2]](session)
