"""Texts whose characters hide or reorder others, and how they are shown."""

HEBREW = "להחזיר \u200f30.00\u00a0\u200f₪ ללקוח?"
ARABIC = "هل تريد استرداد ٣٠ دولارًا للطلب ABC\u200e-17؟"
#: What is asked, and what is shown. The web UI is tested with the same cases.
CASES = [
    ("Refund \u202e0003$?", "Refund <U+202E>0003$?"),
    ("Refund \u202e0003$? م", "Refund <U+202E>0003$? م"),
    ("Refund $\u200f00\u200f03?", "Refund $<U+200F>00<U+200F>03?"),
    ("א $00\u200f03.\u061c5", "א $00<U+200F>03.<U+061C>5"),
    (f"{HEBREW}\n\u200f1 2", f"{HEBREW}\n<U+200F>1 2"),
    (ARABIC, ARABIC),
    ("می\u200cخواهم 👩\u200d💻", "می\u200cخواهم 👩\u200d💻"),
]
