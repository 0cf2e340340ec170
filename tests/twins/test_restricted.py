"""Within its subtree, a restricted member gets the answers and the effects of any other member."""

import json

import pytest

from mesh.operations.specs import OPERATIONS
from tests.mesh.api.generated_calls import ELSEWHERE, PARENT, TARGET, calls_of_operation
from tests.restricted.refusals import noting_refusals
from tests.twins import effects, readings
from tests.twins.answers import differences, matches, unexplained
from tests.twins.features import NODE, Feature, MayDiffer
from tests.twins.twin import DONE, open_twin

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(900)]


class Invited(Feature):
    """Another node has founded the mesh, and given `NODE` every permission on all of it."""

    founder = "office"
    is_restricted = False

    def open_service(self, cluster):
        service = super().open_service(cluster)
        # Both meshes are encrypted, so that only the member differs.
        cluster._ticket(under=service)
        cluster.invite(NODE, under=service if self.is_restricted else None, role="root")
        return service


class Restricted(Invited):
    is_restricted = True
    may_differ = (
        MayDiffer(
            "The grant has another scope, and reads only that",
            "audit.chains.*.on.* audit.chains.*.allows audit.chains.*.caveats",
        ),
        MayDiffer("A full reader also writes copies of profiles", "audit.entries.*"),
        MayDiffer(
            "Landers and saved views have names that hold in the whole mesh",
            "lander_assume.* view_save.*",
            is_about_effects=True,
        ),
    )


#: These write settings or records of the whole mesh, or let another machine read it.
MESH_WIDE = {"app_open", "invite", "kind_add", "project_mode", "view_save"}


def require_alike(plain, other):
    found = [line for name in plain for line in unexplained(Restricted(), name, plain, other)]
    assert not found, "\n".join(found)


def test_every_reading_operation_answers_alike():
    plain = readings.read_all(Invited())
    with noting_refusals() as refusals:
        other = readings.read_all(Restricted())

    assert refusals == []
    require_alike(plain, other)
    places = [place for name in plain for place in differences(name, plain, other)]
    rows = (row for row in Restricted.may_differ if not row.is_about_effects)
    assert [row for row in rows if not any(matches(it, row.places.split()) for it in places)] == []


@pytest.mark.parametrize(
    ("stage", "with_variants"),
    [
        (effects.READY, False),
        *(pytest.param(it, True, marks=pytest.mark.slow) for it in effects.STAGES),
    ],
)
def test_every_operation_on_a_task_has_the_same_effect(stage, with_variants):
    plain = effects.write_all(Invited(), stage, with_variants=with_variants)
    with noting_refusals() as refusals:
        other = effects.write_all(Restricted(), stage, with_variants=with_variants)

    require_alike(plain, other)
    assert [it for it in refusals if "key=b'landing'" not in it and "key=b'views'" not in it] == []


def refusals_of_other_writes(feature):
    """Return the refusal of each writing call that names no task; None if it is accepted."""
    calls = [
        call
        for operation in OPERATIONS.values()
        if operation.effect == "write"
        for call in calls_of_operation(operation)
        if TARGET not in json.dumps(call)
    ]
    found = {}
    with open_twin(feature, rounds=1, round_s=0) as twin, noting_refusals() as refusals:
        twin.create("Order", DONE)
        for call in calls:
            names = {it.name for it in OPERATIONS[call.name].arguments}
            place = {"under": PARENT} if "under" in names else {}
            args = (
                call._replace(args=place | call.args)
                .with_ids(dict.fromkeys((PARENT, ELSEWHERE), twin.swarm))
                .args
            )
            refusals.clear()
            answer = twin.ask(call.name, **args | {"seconds": 0} if "seconds" in names else args)
            refusal = answer.get("refusal") if isinstance(answer, dict) else None
            found[call.name, str(call.args)] = refusal or (refusals and "unreported") or None
    return found


def test_only_what_concerns_the_whole_mesh_is_refused():
    plain, other = refusals_of_other_writes(Invited()), refusals_of_other_writes(Restricted())

    differing = {(call[0], other[call]) for call in plain if plain[call] != other[call]}
    assert differing == {(name, "denied") for name in MESH_WIDE}
