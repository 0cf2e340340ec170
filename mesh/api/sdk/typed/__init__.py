"""
Values with a declared type: a handler's input and result, and a step's result.

Such a value arrives equal and of the same class, or it is refused. It is stored as plain JSON,
which other programs read, and by which ids and keys go. What that JSON cannot say is stored beside
it as *details*: the member of a union, the class of a value under `Any`, a time's zone, and which
fields of a model were set. The sender reads its own JSON and details back, and compares the outcome
with the value.

Pydantic reads its own models, and the classes that have no members, such as `timedelta`. The rest
is read here, since a detail must reach its place, and no library takes one there.

- `converter` sends and receives a value.
- `annotations` turns an annotation into a tree of *shapes*.
- `shapes` and `records` have these. A shape reads the JSON of one type.
- `members` takes a value apart, and `forms` gives it its JSON.
- `constraints` has those of `Annotated`, and `private_state` what a record holds beside its fields.
- `details` has the stored form of the details.
- `exactness` finds a value's details, and compares it with what has arrived.
"""
