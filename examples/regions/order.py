"""Order an article on each topic: `python order.py Public tides comets`."""

import sys

from research import app, article

import mesh

REGIONS = {"Internal": "eu", "Public": "us"}


def order(m: mesh.BlockingSession, name: str, topics: list[str]) -> list[str]:
    fields = {"region": REGIONS[name]}
    project = m.create(name, kind="project", under=app.swarm(m), key=name, set=fields)
    return article.submit_many(m, topics, under=project)


if __name__ == "__main__":
    with mesh.connect() as m:
        order(m, sys.argv[1], sys.argv[2:])
