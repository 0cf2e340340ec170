"""
The pipeline on three real nodes in one process: `python tour.py`. `make demo` begins with this.

Paris and Ohio share the work and are cut apart. Then a contractor's machine works on one project,
fails to read the other, and is removed. Each printed line is what a node has just answered.
"""

import asyncio
import sys
from collections import Counter

from order import order
from research import app

import mesh
from mesh.testing import Cluster


def work(cluster: Cluster, *names: str) -> None:
    """Serve the app on these nodes until no task is left."""

    async def serve(name: str) -> None:
        async with cluster.connect(name) as m:
            await app.serve(m, jobs=2, until_empty=True)

    async def serve_all() -> None:
        await asyncio.gather(*map(serve, names))

    asyncio.run(serve_all())


def show(cluster: Cluster, *names: str) -> None:
    """Print which results each of these nodes has, by project and by the machine that did them."""
    for name in names:
        with cluster.connect(name) as m:
            done = Counter(
                (task["path"].split("/")[3], machine)
                for machine in cluster.names
                for task in m.list(by=machine)
            )
        counts = [f"{n} {project} by {machine}" for (project, machine), n in sorted(done.items())]
        print(f"     {name} has {done.total()} results: {', '.join(counts)}")


def steal(cluster: Cluster, paris: mesh.BlockingSession) -> None:
    print("\n1. Paris and Ohio serve one app. Only Europe has work, so Ohio helps.")
    order(paris, "Internal", ["salaries", "mergers", "patents", "prices"])
    cluster.converge()
    work(cluster, "paris", "ohio")
    cluster.converge()
    show(cluster, "paris")


def split(cluster: Cluster, paris: mesh.BlockingSession) -> None:
    print("\n2. The network splits. Each side orders an article and writes it.")
    cluster.partition("eu", "us")
    order(paris, "Internal", ["hiring"])
    with cluster.connect("ohio") as ohio:
        order(ohio, "Public", ["tides"])
    work(cluster, "paris", "ohio")
    show(cluster, "paris", "ohio")
    print("\n3. The network heals, and both agree again.")
    cluster.heal()
    cluster.converge()
    show(cluster, "paris", "ohio")


def contract(cluster: Cluster, paris: mesh.BlockingSession) -> None:
    print("\n4. A contractor's machine joins for the project Public only, and writes an article.")
    order(paris, "Public", ["comets"])
    (secret,) = order(paris, "Internal", ["layoffs"])
    cluster.invite("rent", under="/Research/Public", role="runner", region="us")
    cluster.converge()
    work(cluster, "rent")
    show(cluster, "rent")
    with cluster.connect("rent") as rent:
        try:
            leak = rent.show(secret)
        except mesh.NotFound as error:
            print(f"     rent asks for an article of Internal: {error.message}")
        else:
            sys.exit(f"rent has read {leak.title}")

    print("\n5. The contract ends. The machine is revoked, and its results stay.")
    cluster.converge()
    paris.ask("revoke", who="rent", reason="contract ended", yes=True)
    show(cluster, "paris")


if __name__ == "__main__":
    with Cluster({"paris": "eu", "ohio": "us"}) as cluster, cluster.connect("paris") as paris:
        steal(cluster, paris)
        split(cluster, paris)
        contract(cluster, paris)
