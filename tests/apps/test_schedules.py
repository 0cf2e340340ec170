"""A handler's schedules: each customer has its own, and they belong to the app."""

import time
from itertools import pairwise

import pytest

import mesh
from mesh.features.automation import triggers
from tests.apps.shop import open_shop

pytestmark = [pytest.mark.full, pytest.mark.integration]


def syncing(shop, seconds=0):
    runs = []

    @shop.app.handler
    def sync(task: mesh.BlockingTask, source: str) -> None:
        runs.append((source, time.time()))
        time.sleep(seconds)

    return sync, runs


def test_an_interval_keeps_its_times_when_it_is_stated_again_and_ends_when_removed(shop):
    m = shop.m
    sync, runs = syncing(shop)
    shop.with_tenants()
    shop.serve()
    shop.sleep(10)
    for _ in range(4):
        sync.schedule(m, "every 15s", "wiki", tenant="acme", key="wiki")
        shop.sleep(15)
    assert [round((b - a) / 5) for (_, a), (_, b) in pairwise(runs)][:2] == [3, 3]

    assert not sync.unschedule(m, tenant="hooli", key="wiki")
    assert not sync.unschedule(m, tenant="acme")
    assert [sync.unschedule(m, tenant="acme", key="wiki") for _ in range(2)] == [True, False]
    shop.sleep(2)
    runs.clear()
    shop.sleep(30)
    assert runs == []
    assert [it.title for it in m.list(kind="swarm")] == ["Shop", "acme"]


def test_an_interval_that_may_mean_months_is_refused(shop):
    with pytest.raises(mesh.UsageError, match="months"):
        syncing(shop)[0].schedule(shop.m, "every 1M", "wiki")


def test_a_list_tells_the_schedules_of_customers_apart(shop):
    sync, _ = syncing(shop)
    shop.with_tenants()
    for tenant, key in (("acme", "our wiki"), ("acme", None), ("hooli", "mail")):
        sync.schedule(shop.m, "@yearly", "x", tenant=tenant, key=key)

    listed = shop.m.ask("trigger_list", under="/Shop/acme")
    assert [(it["tenant"], it["handler"], it["key"]) for it in listed] == [
        ("acme", "sync", "our wiki"),
        ("acme", "sync", None),
    ]


def test_a_double_click_makes_one_task_also_on_two_machines():
    with open_shop("a", "b") as shop, shop.cluster.connect("b") as other:
        m = shop.m
        sync, runs = syncing(shop, seconds=2)
        sync.schedule(m, "@yearly", "wiki", key="wiki")
        sync.schedule(m, "@yearly", "mail", key="mail", overlap=True)
        shop.cluster.converge()
        shop.cluster.partition("a", "b")
        shop.sleep(10.5 - time.time() % 10)
        (first,) = {sync.fire(it, key="wiki") for it in (m, m, other)}
        shop.cluster.heal()
        shop.serve()
        sync.result(m, first, 60)

        later = [sync.fire(m, key=key) for key in ("wiki", "mail", "mail")]
        for task in later:
            sync.result(m, task, 60)
        assert sorted(source for source, _ in runs) == ["mail", "mail", "wiki", "wiki"]


def test_a_schedule_that_is_missing_or_paused_cannot_be_fired(shop):
    sync, _ = syncing(shop)
    with pytest.raises(mesh.NotFound):
        sync.fire(shop.m)
    shop.m.ask("trigger_pause", node=sync.schedule(shop.m, "@yearly", "wiki"))
    with pytest.raises(mesh.Precondition, match="paused"):
        sync.fire(shop.m)


def test_a_tenant_exhausts_only_its_own_schedules(shop, monkeypatch):
    monkeypatch.setattr(triggers, "TENANT_SCHEDULES_MAX", 2)
    monkeypatch.setattr(triggers, "SCHEDULES_MAX", 4)
    monkeypatch.setattr(triggers, "TRIGGERS_MAX", 1)
    sync, _ = syncing(shop)
    shop.with_tenants()

    def state(tenant, key):
        sync.schedule(shop.m, "@yearly", "x", tenant=tenant, key=key)

    for key in "abb":
        state("acme", key)
    sync.unschedule(shop.m, tenant="acme", key="a")
    state("acme", "c")
    with pytest.raises(mesh.BackPressure, match="acme"):
        state("acme", "a")
    for key in "ab":
        state("hooli", key)
    with pytest.raises(mesh.BackPressure, match="4 schedules"):
        state("initech", "a")

    sync.on_failure(lambda task, value, failure: None)
    shop.app.serve(shop.m, until_empty=True)


@pytest.mark.parametrize("choice", ["keep", "stop"])
def test_the_person_who_revokes_a_member_decides_on_its_schedules(choice):
    with open_shop("a", "b") as shop, shop.cluster.connect("b") as member:
        m = shop.m
        sync, runs = syncing(shop)
        sync.schedule(member, "every 10s", "wiki", key="wiki")
        shop.cluster.converge()
        sync.schedule(m, "@yearly", "own", key="own")
        shop.serve(nodes=["a"])
        with pytest.raises(mesh.UsageError, match="sync wiki"):
            m.ask("revoke", who="b", yes=True)
        assert len(m.ask("revoke", who="b", dry_run=True)["schedules"]) == 1

        assert m.ask("revoke", who="b", yes=True, schedules=choice)["done"]
        shop.sleep(3)
        runs.clear()
        shop.sleep(30)
        assert bool(runs) == (choice == "keep")
        assert [it["problem"] for it in m.ask("trigger_list")] == [None, None]


def test_a_kept_schedule_has_the_input_from_before_the_theft():
    with open_shop("a", "b") as shop, shop.cluster.connect("b") as member:
        sync, runs = syncing(shop)
        sync.schedule(member, "@yearly", "wiki")
        shop.sleep(30)
        sync.schedule(member, "@yearly", "the thief's")
        shop.cluster.converge()
        shop.m.ask("revoke", who="b", yes=True, since="20s", schedules="keep")
        shop.cluster.start("a", shop.app.serve)

        sync.result(shop.m, sync.fire(shop.m), 30)
        assert [source for source, _ in runs] == ["wiki"]
