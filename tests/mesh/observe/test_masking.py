"""Secret masking."""

from __future__ import annotations

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.observe.masking import HIDDEN, MaskedStream, Masker
from tests.mesh.observe.secret_shapes import SHAPES

VALUE = 'made"up0123456789'
MASKER = Masker({"DEMO_API_KEY": VALUE})


@pytest.mark.parametrize("name", ["API_KEY", "GH_TOKEN", "PGPASSWORD", "client_secret", "X_AUTH"])
def test_values_of_secret_named_variables_are_masked_also_inside_json(name: str) -> None:
    masker = Masker({name: VALUE})
    assert masker.mask(f"using {VALUE}.") == f"using {HIDDEN}."
    assert json.loads(masker.mask(json.dumps([VALUE]))) == [HIDDEN]


@pytest.mark.parametrize(
    "name", ["MESH_TASK_TOKEN", "GIT_AUTHOR_NAME", "SSH_AUTH_SOCK", "PWD", "PATH", "MAX_TOKENS"]
)
def test_other_variables_are_not(name: str) -> None:
    assert Masker({name: VALUE}).mask(VALUE) == VALUE


@pytest.mark.parametrize("secret", SHAPES, ids=lambda secret: secret[:4])
def test_known_formats_are_masked(secret: str) -> None:
    assert MASKER.mask(f"a={secret} b") == f"a={HIDDEN} b"
    assert json.loads(MASKER.mask(json.dumps(f"a\n{secret}"))) == f"a\n{HIDDEN}"


def test_credentials_in_urls_and_headers_are_masked() -> None:
    text = "https://ana:{0}@example.org Bearer {0}"
    assert MASKER.mask(text.format("x" * 24)) == text.format(HIDDEN)


def test_the_token_of_a_conda_channel_is_masked() -> None:
    url = "https://example.org/t/{}/channel"
    assert MASKER.mask(url.format("ab-" + "1" * 36)) == url.format(HIDDEN)


def test_ordinary_text_is_unchanged() -> None:
    text = f"mesh/task-list-of-everything-to-do {'0f' * 20} http://localhost:80/a@b token: true"
    assert Masker({"USE_AUTH": "true"}).mask(text) == text


@given(
    st.lists(st.sampled_from([VALUE, *SHAPES, "word", "\n", "\r", "40%"]), max_size=12),
    st.integers(1, 40),
)
def test_stream_is_masked_like_the_whole_text_however_it_is_cut(
    words: list[str], size: int
) -> None:
    text, stream = " ".join(words), MaskedStream(MASKER)
    parts = [stream.feed(text[at : at + size]) for at in range(0, len(text), size)]
    assert "".join(parts) + stream.flush() == MASKER.mask(text)


def test_endless_line_is_released_without_splitting_a_secret() -> None:
    text, stream = f"{VALUE} " * 20_000, MaskedStream(MASKER)
    released = "".join(stream.feed(text[at : at + 4_099]) for at in range(0, len(text), 4_099))
    assert len(released) > 100_000
    assert released + stream.flush() == f"{HIDDEN} " * 20_000
