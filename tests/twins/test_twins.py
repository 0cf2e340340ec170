"""A feature changes only what its table lists. Each test builds its twin once, and asks it all."""

from functools import cache

import pytest

from tests.twins import effects, readings
from tests.twins.answers import differences, matches, unexplained
from tests.twins.features import FEATURES, PLAIN

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(900)]

read_all = cache(readings.read_all)
write_all = cache(effects.write_all)


def name_of(feature):
    return feature.name


def require_alike(feature, plain, other):
    found = [line for name in plain for line in unexplained(feature, name, plain, other)]
    assert not found, "\n".join(found)


@pytest.mark.parametrize("feature", FEATURES, ids=name_of)
def test_a_feature_changes_no_other_answer(feature):
    plain, other = read_all(PLAIN), read_all(feature)

    require_alike(feature, plain, other)
    places = [place for name in plain for place in differences(name, plain, other)]
    needless = [
        row.reason
        for row in feature.may_differ
        if not row.is_about_effects and not any(matches(it, row.places.split()) for it in places)
    ]
    assert needless == []


@pytest.mark.parametrize(
    ("feature", "stage", "with_variants"),
    [
        *(pytest.param(it, it.stage, False, id=it.name) for it in FEATURES),
        *(
            pytest.param(it, stage, True, id=f"{it.name}-{stage}", marks=pytest.mark.slow)
            for stage in effects.STAGES
            for it in FEATURES
        ),
    ],
)
def test_a_feature_changes_no_other_effect(feature, stage, with_variants):
    plain = write_all(PLAIN, stage, with_variants=with_variants)

    require_alike(feature, plain, write_all(feature, stage, with_variants=with_variants))
