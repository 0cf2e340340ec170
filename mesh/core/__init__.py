"""
Shared types of the state machines, drivers and interfaces.

The state machines must not import each other or their driver, and a command must start without
loading any of them. What these parts have to agree on is therefore defined here, below all of them.

A state machine receives an input (`inputs`) and returns effects (`effects`); it performs no I/O
itself. A local request carries `writes`, and a `Persist` effect carries storage `records`. `ports`
defines the protocols through which state machines reach each other and the log. `events` has the
changes that subscribers see, and `event_types` their names. `errors` separates what did not happen
from what may have, and `limits` bounds the resources of one node.

Names:

- `sessions`: the session name of a person or an agent that has not chosen one.
- `workers`: the names of a worker's jobs, and the states of their claims.
- `branches`: the names of a task's git branches.
- `step_keys`: the keys of the records in a line that are not steps, such as errors and questions.
- `agent_steps`: the names of an agent's steps without what differs between two runs.
- `addresses` and `relays`: how the addresses of peers, SSH hosts and relays are written.
- `address_forms`: reading the addresses in options and settings.
- `regions` and `file_names`: the normal form of a region, and a safe local name for an attachment.
- `id_alphabet`: the characters of ids.
- `version`: the program's name and version.

Data:

- `json_values`: a task's input as JSON, and how a stored result gets its type back.
- `waits`: the record of why a task waits.
- `clock_blame`: whose clock is wrong, if the clocks of connected nodes differ.
- `tariffs`: what decides the price of a model request.
- `reflog`: which commits were made in a checkout, and which only arrived there.
- `message_codec` and `message_fields`: how a peer message's class gives its encoding and limits.
- `chunks`: the format in which a new member receives the log.
- `compression` and `decoding`: zlib for the data that shrinks, and text that is not valid UTF-8.

Texts that several layers print or recognize:

- `answers`: the words that answer a question, and the command that gives them.
- `checks`: what is said of a lander's check.
- `excerpts`: which lines of a command's output explain its failure.
- `report_texts`: the phrases that `mesh report` shares with notices.
- `transient`: the errors that a worker waits out.
- `status_texts` and `tunnel_problems`: the problems of a node, and of its relays and SSH hosts.
- `local_network`: the permission for the local network, which macOS may refuse without a word.
- `durations`: spans of time.
- `fair_places`: a limit of which no tenant can take all.
- `visible_text`: users' text without the controls that steer a terminal or reorder a line.

`progress` reports how far a long pass over the log is, and `timing` counts calls and their
durations. `bounded` keeps a dictionary within a size by dropping its oldest keys. `backoff` gives
the pause before another try.
"""
