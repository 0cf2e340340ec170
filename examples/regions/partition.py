"""
Swarms in two regions share a batch through a partition: `python partition.py`.

The batch belongs to Europe, and America's idle agents help with it. With `when_apart=share`, each
side of the partition starts only its own share, so hardly any call is paid for twice.
"""

import asyncio
from collections import Counter

import mesh
from mesh.testing import Cluster

REGIONS = {"paris": "eu", "berlin": "eu", "ohio": "us", "oregon": "us"}
DOCUMENTS = [f"document {number}" for number in range(120)]

#: The model's own ledger: the region and the document of each call.
calls: list[tuple[str, str]] = []


async def work(cluster: Cluster, name: str) -> None:
    async def summarize(task: mesh.Task) -> str:
        calls.append((REGIONS[name], task.input))
        await asyncio.sleep(0.5)  # call your model here
        return f"a summary of {task.input}"

    async with cluster.connect(name) as m:
        await m.serve(summarize, under="/Summaries", jobs=2)


async def split_for_a_while(cluster: Cluster) -> None:
    await asyncio.sleep(4)
    await asyncio.to_thread(cluster.partition, "eu", "us")
    print(f"the regions have lost their link after {len(calls)} calls")
    await asyncio.sleep(3)
    await asyncio.to_thread(cluster.heal)
    print(f"the link is back after {len(calls)} calls")


async def main(cluster: Cluster) -> None:
    async with cluster.connect("paris") as m:
        fields = {"region": "eu", "when_apart": "share"}
        swarm = await m.create("Summaries", kind="swarm", set=fields)
        await asyncio.to_thread(cluster.converge)
        async with asyncio.TaskGroup() as group:
            workers = [group.create_task(work(cluster, name)) for name in REGIONS]
            fault = group.create_task(split_for_a_while(cluster))
            summaries = [done.result async for done in m.map(DOCUMENTS, under=swarm)]
            await fault
            for worker in workers:
                worker.cancel()
    await asyncio.to_thread(cluster.converge)
    by_region = Counter(region for region, _ in calls)
    print(f"{len(summaries)} summaries from {len(calls)} calls")
    print(f"calls in Europe: {by_region['eu']}; in America: {by_region['us']}")


if __name__ == "__main__":
    with Cluster(REGIONS) as running:
        asyncio.run(main(running))
