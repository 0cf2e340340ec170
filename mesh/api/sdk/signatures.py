"""
Reading the user's functions and classes without evaluating all of their annotations.

An annotation may name what is imported under `TYPE_CHECKING`, or a class that is defined later.
From Python 3.14 on, it needs no quotes for that, and `inspect` raises NameError by default.
"""

from __future__ import annotations

import inspect
import sys
from functools import partial

if sys.version_info >= (3, 14):
    from annotationlib import Format, get_annotations

    signature_of = partial(inspect.signature, annotation_format=Format.FORWARDREF)
    annotations_of = partial(get_annotations, format=Format.FORWARDREF)
else:
    signature_of = partial(inspect.signature)
    annotations_of = partial(inspect.get_annotations)
