"""A reader of streams, and a model that says something else each time."""

import os
import time
from collections import Counter


class Page:
    """What a browser would show."""

    def __init__(self):
        self.shown = []
        self.withdrawn = []
        self.kinds = Counter()
        self.cursor = None

    def take(self, item):
        self.kinds[item.kind] += 1
        self.cursor = item.cursor
        if item.kind != "value":
            self.withdrawn += [it.value for it in self.shown if item.step in {None, it.step}]
            self.shown = [it for it in self.shown if item.step not in {None, it.step}]
        if item.kind != "reset" and item.value is not None:
            self.shown.append(item)

    def read(self, m, task):
        for item in m.stream(task, after=self.cursor):
            self.take(item)
        return self

    @property
    def values(self):
        return [it.value for it in self.shown]

    @property
    def text(self):
        return "".join(it for it in self.values if isinstance(it, str))


def generate(task, tokens=5, pause_s=0.0):
    take = os.urandom(3).hex()
    text = ""
    for number in range(tokens):
        token = f"{take}.{number}é "
        task.emit(token)
        text += token
        time.sleep(pause_s)
    return text
