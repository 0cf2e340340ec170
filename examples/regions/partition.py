"""
Cut the pipeline's two regions apart for ten minutes of virtual time, and say what ran twice.

Compare `python partition.py` with `python partition.py when_apart=share share_by=region`.
"""

import sys

from order import order
from research import app

import mesh
from mesh.testing import Cluster


async def work(m: mesh.Session) -> None:
    await app.serve(m)


with Cluster({"paris": "eu", "ohio": "us"}, virtual=True, seed=1) as cluster:
    with cluster.connect("paris") as m:
        for setting in sys.argv[1:]:
            field, value = setting.split("=")
            m.update(app.swarm(m), set={field: value})
        cluster.start(["eu", "us"], work)
        cluster.sleep("10s")
        order(m, "Internal", [f"product {number}" for number in range(8)])
        order(m, "Public", [f"planet {number}" for number in range(8)])
    cluster.sleep("2s")
    cluster.partition("eu", "us")
    cluster.sleep("10m", leap=True)
    cluster.heal()
    print(cluster.verdict())
