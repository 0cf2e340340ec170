"""
Coding agents as workers: `mesh work --agent NAME`.

An agent's exit code says only that its turn has ended, so each agent has a profile: the command
line that lets it work without a person, and a reader for its JSON events. The readers fill in one
`Transcript`, from which the outcome is decided in the same way for all agents. A `Job` supplies the
prompt and reads the verdict in the answer.

- A run: `driver` chooses the `Job`, the agent, the model and the conversation. `run` decides
  whether the turn was complete, and `verdict` finds the word that concludes the answer.
- Profiles: `transcript` has their interface, which `claude`, `codex`, `gemini`, `opencode` and
  `custom` implement. `opencode_database` reads what OpenCode stores instead of printing.
- What is asked: the work on a task (`jobs`), the breakdown of a goal (`planning`), its judgement
  (`judging`), its hourly check (`overseeing`), or the review of a delivery (`reviewing`).
  `goal_workspace` decides what a planner or a judge sees, and `reading` gives an agent a folder
  whose changes are discarded.
- Prompts: `prompt` fills in the template and adds the work log, and `sizing` cuts long lists
  to fit. `resuming` tells a resumed agent what has changed.
- Models: `models` has the ladders, `rungs` chooses the place on one, and `outages` decides when a
  fallback runs.
- Conversations: `sessions` chooses the one that a run continues, and `conversations` carries it
  from one sandbox to the next. `take_over` lets a person continue a confined one.
- Cost: `requests` reads the usage of each request, `metering` counts each token once, and `bill`
  adds the usage up by tariff. `payers` tells which login or key pays.
"""
