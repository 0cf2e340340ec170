"""An app with two projects, on a virtual cluster whose node `rent` has only one of them."""

import time
from contextlib import ExitStack, contextmanager

import mesh
from mesh.testing import Cluster

PUBLIC = "/Wiki/Public"
INTERNAL = "/Wiki/Internal"


class Site:
    """The founder has the session `office`, and the restricted member `rent`."""

    def __init__(self, cluster, stack, role):
        self.cluster = cluster
        self.sleep = cluster.sleep
        self.app = mesh.App("Wiki")
        self.office = stack.enter_context(cluster.connect("office"))
        for title in ("Public", "Internal"):
            self.office.create(title, kind="swarm", under=self.app.swarm(self.office))
        cluster.invite("rent", under=PUBLIC, role=role, region="gpu")
        self.rent = stack.enter_context(cluster.connect("rent", session="ada"))

    def serve(self, node, **options):
        self.cluster.converge()
        self.cluster.start(node, lambda m: self.app.serve(m, **options))
        self.sleep(1)

    def until(self, condition, seconds=120):
        end = time.time() + seconds
        while not (found := condition()):
            assert time.time() < end, f"the condition has not come true within {seconds} s"
            self.sleep(1)
        return found

    def wait_of(self, task):
        return self.office.show(task)["wait"] or {}

    def causes(self, task):
        return [it["cause"] for it in self.office.show(task)["attempts"]]

    def alerts(self):
        return [it["code"] for it in self.office.ask("causes") if it["is_alert"]]

    def grant(self, item, **options):
        self.office.ask("grant", who="rent", on=item, role="worker", **options)
        self.cluster.converge()

    def leap(self, by):
        """Set all clocks forward."""
        for name in self.cluster.names:
            self.cluster.skew(name, by)
        self.sleep(20)


def join(cluster, name, ticket):
    cluster._regions[name] = ""
    cluster._join(name, ticket)
    cluster._rewire()
    cluster.converge()
    return cluster.connect(name)


@contextmanager
def open_site(role="worker"):
    with Cluster({"office": "eu"}, virtual=True) as cluster, ExitStack() as stack:
        yield Site(cluster, stack, role)
