"""What becomes of a machine's runs when its rights end."""

from collections import Counter
from contextlib import suppress

import anyio
import pytest

import mesh
from tests.restricted.site import INTERNAL, PUBLIC, open_site


@pytest.mark.full
@pytest.mark.parametrize("end", ["revocation", "expiry"])
def test_its_task_starts_again_only_after_its_run_has_stopped(site, end):
    site.office.set_majority(INTERNAL, ["office"])
    site.grant(INTERNAL, ttl="30s")
    seen = []

    def program(name):
        async def handle(task):
            seen.append(f"{name} starts")
            try:
                await anyio.sleep(600)
            finally:
                # A run may need a moment to clean up.
                with anyio.CancelScope(shield=True):
                    await anyio.sleep(3)
                seen.append(f"{name} stops")

        async def serve(m):
            with suppress(mesh.MeshError):
                await m.serve(handle, under=INTERNAL)

        return serve

    site.office.create("Page", under=INTERNAL)
    site.cluster.converge()
    site.cluster.start("rent", program("rent"))
    site.until(lambda: seen)
    site.cluster.start("office", program("office"))
    site.sleep(2)

    if end == "revocation":
        site.office.ask("revoke", who="rent", yes=True)

    site.until(lambda: "office starts" in seen)
    assert seen == ["rent starts", "rent stops", "office starts"]


@pytest.mark.full
@pytest.mark.parametrize("role", ["worker", "runner"])
def test_no_run_begins_in_the_last_seconds_of_a_grant(role):
    started = []

    async def handle(task):
        started.append(task.title)
        await anyio.sleep(600)

    with open_site(role) as site:
        site.office.create("Page", under=INTERNAL)
        site.office.ask("grant", who="rent", on=INTERNAL, role=role, ttl="20s")
        site.cluster.start("rent", lambda m: m.serve(handle, under="/Wiki"))
        site.sleep(40)

    assert started == ["Page"]


@pytest.mark.full
def test_with_a_new_grant_it_starts_no_task_before_it_can_read_what_became_of_that(site):
    started = []
    site.cluster.invite("branch")
    site.grant(INTERNAL, ttl="10s")
    task = site.office.create("Page", under=INTERNAL)
    site.cluster.converge()
    site.cluster.partition("office")
    site.sleep(30)
    with site.cluster.connect("branch") as branch:
        branch.serve(lambda _: started.append("branch"), under=INTERNAL, until_empty=True)
    site.cluster.start("rent", lambda m: m.serve(lambda _: started.append("rent"), under="/Wiki"))
    site.sleep(5)
    # The office knows nothing of the key that the branch has begun meanwhile.
    site.office.ask("grant", who="rent", on=INTERNAL, role="worker")
    site.cluster.kill("branch")
    site.cluster.heal()
    site.sleep(30)
    site.cluster.restart("branch")

    site.until(lambda: site.rent.show(task).stage == "done")
    assert started == ["branch"]


@pytest.mark.full
@pytest.mark.parametrize("has_company", [True, False])
def test_a_revocation_frees_its_share_once_no_other_side_counts_on_it(site, has_company):
    started = Counter()

    def serve(m):
        with suppress(mesh.Denied):
            m.serve(lambda task: started.update([task.id]), under=PUBLIC)

    site.office.update(PUBLIC, set={"when_apart": "share"})
    beyond = ["rent", "branch"] if has_company else ["rent"]
    if has_company:
        site.cluster.invite("branch")
    for _ in range(16):
        site.office.create("Page", under=PUBLIC, set={"not_before": "in 90 seconds"})
    site.cluster.start(["office", *beyond], serve)
    site.sleep(20)
    site.cluster.partition("office", beyond)
    site.sleep(30)
    site.office.ask("revoke", who="rent", yes=True)
    if not has_company:
        site.cluster.kill("rent")
    site.sleep(70)

    assert [*started.values()] == [1] * 16
