// OpenCode plugin for the mesh. Written by `mesh setup opencode`; `--remove` deletes it.
import { execFile } from "node:child_process"

// Run `mesh hook` for a session event. Any failure gives an empty reply, so the agent continues.
function ask(moment, sessionID, directory, more = {}) {
  return new Promise((resolve) => {
    const call = `${"mesh"} hook ${moment} --for opencode`
    const options = { cwd: directory, timeout: 5000 }
    const child = execFile("/bin/sh", ["-c", call], options, (_, printed) => {
      try {
        resolve(JSON.parse(printed))
      } catch {
        resolve({ text: "", halts: false })
      }
    })
    child.stdin.on("error", () => {})
    child.stdin.end(JSON.stringify({ session_id: sessionID, ...more }))
  })
}

function memory(directory) {
  const texts = new Map()
  return {
    // Reuse the text for the whole session, so that the model's prompt cache stays valid.
    async push(sessionID, add) {
      if (!texts.has(sessionID)) texts.set(sessionID, (await ask("start", sessionID, directory)).text)
      if (texts.get(sessionID)) add(texts.get(sessionID))
    },
    forget: (sessionID) => texts.delete(sessionID),
  }
}

async function refuse(sessionID, directory, tool = "", args = {}) {
  const reply = await ask("use", sessionID, directory, { tool_name: tool, tool_input: args })
  if (reply.halts) throw new Error(reply.text)
}

export default {
  id: "worknode-mesh",

  // OpenCode 2
  async setup(ctx) {
    const directory = ctx.location?.directory
    const known = memory(directory)
    await ctx.session.hook("context", (event) =>
      known.push(event.sessionID, (text) => event.system.push({ type: "text", text })),
    )
    await ctx.session.hook("compaction", (event) => void known.forget(event.sessionID))
    await ctx.tool.hook("execute.before", (event) => refuse(event.sessionID, directory))
    await ctx.session.hook("experimental.idle", async (event) => {
      if (event.background?.length) return
      const reply = await ask("stop", event.sessionID, directory)
      if (reply.text) await ctx.session.prompt({ sessionID: event.sessionID, text: reply.text })
    })
  },

  // OpenCode 1
  async server({ client, directory }) {
    const known = memory(directory)
    return {
      "experimental.chat.system.transform": (input, output) =>
        known.push(input.sessionID, (text) => output.system.push(text)),
      "experimental.session.compacting": async (input) => void known.forget(input.sessionID),
      "tool.execute.before": (input, output) =>
        refuse(input.sessionID, directory, input.tool, output?.args),
      event: async ({ event }) => {
        if (event.type !== "session.idle") return
        const id = event.properties.sessionID
        // A prompt would restart a finished subagent, whose claims belong to its parent.
        const session = await client.session.get?.({ path: { id } }).catch(() => undefined)
        if (session?.data?.parentID) return
        const reply = await ask("stop", id, directory)
        if (reply.text) {
          await client.session.prompt({ path: { id }, body: { parts: [{ type: "text", text: reply.text }] } })
        }
      },
    }
  },
}
