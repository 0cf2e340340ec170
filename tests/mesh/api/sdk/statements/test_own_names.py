"""A program may use the names of the mesh's features for things of its own."""

import json

import pytest

import mesh

pytestmark = pytest.mark.full
NAMES = (
    *("handler", "tenant", "tenants", "tenant_max", "tenant_budget", "each_tenant", "lock"),
    *("error", "worker_version", "majority", "majority_of", "hosts", "once", "no_effect"),
    *("emit", "stream", "linger", "patched", "on_failure", "on_behalf_of"),
)
OWN = dict.fromkeys(NAMES, "mine")


def own(fields):
    return {name: fields[name] for name in NAMES if name in fields}


@pytest.mark.parametrize("value", ["mine", 1, True, ["a", "b"], {"running": 1}])
def test_fields_of_tasks_and_swarms_are_stored_and_do_nothing(m, value):
    fields = dict.fromkeys(NAMES, value)
    swarm = m.create("Own", kind="swarm", set=fields)
    below = m.create("Below", kind="swarm", under=swarm)
    m.update(below, set=fields)
    tasks = [m.create(title, under=below, set=fields) for title in "AB"]

    # No lock and no limit keeps the second task back.
    assert {it.id for it in m.ready(under=swarm)} == {it.id for it in tasks}
    for task in tasks:
        m.claim(task)
    for item in (swarm, below, *tasks):
        shown = m.show(item)
        assert own(shown.fields) == own(swarm.fields) == fields
        assert own(shown) == {}
    assert [own(it) for it in m.list(under=swarm)] == [{}] * 3


def test_a_handler_reads_its_fields_and_has_no_tenant(m, jobs, plain):
    task = m.create("A", under=jobs, set=OWN, input=OWN)
    plain(lambda it: [own(it.fields), it.input, own(it), getattr(it, "tenant", None)])

    assert m.result(task) == [OWN, OWN, {}, None]


def test_conditions_and_queries_mean_the_own_fields(m, jobs):
    mine = m.create("Mine", under=jobs, set=OWN)
    m.create("Other", under=jobs)

    for name in NAMES:
        found = m.ask("list", under=jobs, where=f"new:{name} == mine")
        assert [it["id"] for it in found] == [mine.id], name


def test_maps_and_restarts_carry_the_fields(m, jobs):
    def handler(task):
        if task.input == "parent":
            return task.map("children", ["child", "child"], under=jobs, set=OWN)
        if task.input == "child":
            task.restart("part")
        return own(m.show(task.address).fields)

    parent = m.create("Parent", under=jobs, input="parent", set=OWN, retries=0)
    m.serve(handler, under=jobs, replay=True, jobs=3, until_empty=True)

    assert json.dumps(m.result(parent)).count('"mine"') == 2 * len(NAMES)


def test_kinds_may_have_the_names_and_declare_them_as_fields(m, jobs):
    for name in NAMES:
        m.ask("kind_add", name=name, fields=[f"{it}:int" for it in NAMES])
        item = m.create(name, kind=name, under=jobs, set=dict.fromkeys(NAMES, 2))

        assert own(m.show(item).fields) == dict.fromkeys(NAMES, 2)
        assert [it.id for it in m.list(under=jobs, kind=name)] == [item.id]
    assert m.ready(under=jobs) == []


def test_skills_route_as_any_other(m, jobs):
    skills = [*NAMES, "handler:x", "handler:x.on_failure", "tenant:x"]
    tasks = {it: m.create(it, under=jobs, set={"skills": [it]}).id for it in skills}
    m.serve(lambda task: "other", under=jobs, skills=["other"], until_empty=True)
    unskilled = m.create("Any", under=jobs)
    m.serve(own, under=jobs, skills=["handler:x"], until_empty=True)
    assert (m.result(tasks.pop("handler:x")), m.result(unskilled)) == ({}, {})
    assert {it.id for it in m.ready(under=jobs)} == set(tasks.values())

    m.serve(lambda task: "unskilled", under=jobs, until_empty=True)
    assert not list(m.work(under=jobs, until_empty=True))
    m.serve(lambda task: task.title, under=jobs, skills=None, until_empty=True)
    assert [m.result(it) for it in tasks.values()] == list(tasks)


def test_steps_may_have_the_names_and_pass_them_as_keywords(m, jobs):
    calls = []

    def call(**keywords):
        calls.append(keywords)
        return keywords

    def handler(task):
        results = [task.step(name, call, **{name: True}) for name in NAMES]
        task.sleep(0.05, name="linger")
        return results

    task = m.create("A", under=jobs)
    m.serve(handler, under=jobs, replay=True, until_empty=True)

    assert m.result(task) == calls == [{name: True} for name in NAMES]


def test_a_program_may_add_the_names_as_keys_and_attributes(m, jobs):
    class Order(mesh.Worknode):
        def __init__(self, found):
            super().__init__(found)
            for name in NAMES:
                setattr(self, name, "mine")

    def handler(task):
        task.update(OWN)
        child = task.step("child", lambda: task.mesh.create("Note", kind="folder", under=task).id)
        return [own(task), m.show(child).title]

    order = Order(m.create("A", under=jobs))
    for name in NAMES:
        setattr(m, name, "mine")
    m.serve(handler, under=jobs, replay=True, until_empty=True)

    assert m.result(order) == [OWN, "Note"]
    assert own(vars(order)) == OWN
    assert [getattr(m, name) for name in NAMES] == list(OWN.values())
    assert [name for name in NAMES if hasattr(m.show(order), name)] == []
