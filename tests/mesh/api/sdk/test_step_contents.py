"""Large values that are equal in their samples are still different items."""

import gc
import weakref
from contextlib import suppress

import numpy as np
import pytest

from mesh.api.sdk.replay import contents
from mesh.api.sdk.replay.contents import Contents
from mesh.api.sdk.replay.digests import digests_of
from tests.mesh.api.sdk.stepping import failure, serve


def page(number):
    """Return a white page. Pages differ in one pixel, which no sample has."""
    pixels = np.full((1024, 768), 255, np.uint8)
    pixels[500, 401] = number
    return pixels


FORMS = {
    "array": page,
    "crop": lambda number: page(number)[10:-10, 10:-10],
    "transposed": lambda number: page(number).T,
    "masked": lambda number: np.ma.masked_equal(page(number), 255),
    "dates": lambda number: page(number).astype("datetime64[D]"),
    "bytearray": lambda number: bytearray(page(number)),
    "bytes": lambda number: page(number).tobytes(),
    "text": lambda number: page(number).tobytes().decode("latin-1"),
}


class Reader:
    """A provider whose first calls fail. It is not data, so its ledger is in no digest."""

    def __init__(self, failures=0):
        self.failures = failures
        self.pages = []

    def read(self, pixels):
        self.pages.append(int(pixels[500, 401]))
        if len(self.pages) <= self.failures:
            raise ConnectionError("reset")
        return self.pages[-1]


def fingerprint(value):
    return digests_of(lambda: value, (), {}, salt="task")[1]


@pytest.mark.parametrize("form", FORMS)
def test_only_a_copy_has_the_same_checksum(form):
    first, copy, other = (fingerprint(FORMS[form](number)) for number in (1, 1, 2))
    assert first.digest == other.digest
    assert first.contents.checksum() == copy.contents.checksum() != other.contents.checksum()


def test_the_digest_is_the_one_that_earlier_workers_have_stored():
    assert fingerprint(page(1)).digest == "~c4b854ba54a681c8"


@pytest.mark.parametrize(("excess", "is_whole"), [(0, True), (1, False)])
def test_contents_are_read_whole_up_to_a_limit(monkeypatch, excess, is_whole):
    limit = 100_000
    monkeypatch.setattr(contents, "_READ_BYTES_MAX", limit)
    blank = bytearray(limit + excess)
    is_noticed = []
    for position in range(0, limit, 1_000):
        changed = blank.copy()
        changed[position] = 1
        is_noticed.append(Contents([changed]).checksum() != Contents([blank]).checksum())
    assert all(is_noticed) == is_whole
    assert sum(is_noticed) > 40


@pytest.mark.parametrize("is_one_buffer", [False, True])
def test_a_retry_reads_the_page_that_was_skipped(m, jobs, is_one_buffer):
    reader = Reader(failures=1)

    def handler(task):
        texts = []
        pixels = page(0)
        for number in range(3):
            if is_one_buffer:
                pixels[:] = page(number)
            else:
                pixels = page(number)
            with suppress(ConnectionError):
                texts.append(task.step("read", lambda pixels=pixels: reader.read(pixels)))
        if len(texts) < 3:
            raise RuntimeError("a page is missing")
        return texts

    created = m.create("Contract", under=jobs, retries=1)
    serve(m, handler, created, replay=False)
    assert m.result(created) == [0, 1, 2]
    assert reader.pages == [0, 1, 2, 0]


def test_a_repeat_over_a_copy_is_not_paid_again(m, jobs):
    reader = Reader(failures=2)

    def handler(task):
        texts = []
        for number in (0, 1, 0, 1):
            pixels = page(number)
            with suppress(ConnectionError):
                texts.append(task.step("read", lambda pixels=pixels: reader.read(pixels)))
        if task.attempt == 1:
            raise RuntimeError("a later fault")
        return texts

    created = m.create("Contract", under=jobs, retries=1)
    serve(m, handler, created)
    assert m.result(created) == [0, 1]
    assert reader.pages == [0, 1, 0, 1]


@pytest.mark.parametrize(("later_page", "is_first_worker_old"), [(1, False), (2, False), (1, True)])
def test_a_step_after_a_forgotten_error_gives_its_result_only_to_its_page(
    m, jobs, monkeypatch, later_page, is_first_worker_old
):
    task = m.create("Contract", under=jobs, retries=0)
    runs = []
    reader = Reader()

    def connect():
        if len(runs) == 1:
            raise ConnectionError("reset")

    def handler(task):
        runs.append(task.attempt)
        errors = []
        try:
            task.step("connect", connect)
        except ConnectionError as error:
            errors.append(error)
        pixels = page(1 if errors else later_page)
        task.step("read", lambda: reader.read(pixels))
        if errors:
            raise errors[0]

    with monkeypatch.context() as patch:
        if is_first_worker_old:
            patch.setattr(Contents, "checksum", lambda _: "")
        serve(m, handler, task, replay=True)
    m.redrive(task)
    serve(m, handler, task, replay=True)
    if later_page != 1:
        assert "another item or action" in failure(m, task)
    else:
        assert m.show(task).stage == "done"
    assert reader.pages == [1]


def test_a_run_without_errors_neither_reads_nor_keeps_its_pages(m, jobs, monkeypatch):
    task = m.create("Contract", under=jobs)
    read = []
    monkeypatch.setattr(contents, "_checksum", lambda value, _: read.append(value))

    def handler(task):
        references = []
        for number in range(5):
            pixels = page(number)
            references.append(weakref.ref(pixels))
            task.step("read", lambda pixels=pixels: pixels.size)
        gc.collect()
        return sum(reference() is not None for reference in references)

    serve(m, handler, task)
    assert (m.result(task), read) == (1, [])
