"""
Swarms in two regions share a batch through ten minutes of partition: `python partition.py`.

The batch belongs to Europe, and America's idle agents help with it. With `when_apart=share`, each
side of the partition starts only its own share, so hardly any call is paid for twice. The run is in
virtual time, which needs the extra `testing`, so it takes seconds and is the same each time.
"""

import asyncio
import sys
from collections import Counter

import mesh
from mesh.testing import Cluster

REGIONS = {"paris": "eu", "berlin": "eu", "ohio": "us", "oregon": "us"}
DOCUMENTS = [f"document {number}" for number in range(120)]


async def summarize(task: mesh.Task) -> str:
    await asyncio.sleep(4)  # call your model here
    return f"a summary of {task.input}"


async def work(m: mesh.Session) -> None:
    await m.serve(summarize, under="/Summaries", jobs=2)


def main() -> None:
    with Cluster(REGIONS, virtual=True, seed=1) as cluster, cluster.connect("paris") as m:
        cluster.link("eu", "us", delay="75ms")
        swarm = m.create("Summaries", kind="swarm", set={"region": "eu", "when_apart": "share"})
        cluster.converge()
        cluster.start(["eu", "us"], work)
        tasks = [m.create("Summarize", under=swarm, input=it) for it in DOCUMENTS]
        cluster.sleep("20s")
        cluster.link("eu", "us", silent=True)
        cluster.sleep("10m", leap=True)
        cluster.heal()
        summaries = [m.result(task) for task in tasks]
        verdict = cluster.verdict()
    by_region = Counter(REGIONS[call.node] for call in verdict.calls)
    print(f"{len(summaries)} summaries from {len(verdict.calls)} calls")
    print(f"calls in Europe: {by_region['eu']}; in America: {by_region['us']}")
    print(verdict)
    if len(sys.argv) > 1:
        print(f"the picture is in {verdict.save(sys.argv[1])}")


if __name__ == "__main__":
    main()
