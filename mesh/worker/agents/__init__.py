"""
Coding agents as workers: `mesh work --agent NAME`.

An agent's exit code says only that its turn has ended, so each agent has a profile: the command
line that lets it work without a person, and a reader for its JSON events. The readers fill in one
`Transcript`, from which `run` decides in the same way for all agents whether the turn was
complete. A job supplies the prompt and reads the verdict in the answer: the work on a task
(`jobs`), the breakdown of a goal (`planning`), its judgement (`judging`), or
the review of a delivery (`reviewing`). `models` and `outages` choose the agent and model of a run,
and `sessions` the conversation that it continues.
"""
