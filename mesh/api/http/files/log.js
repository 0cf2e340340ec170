// The output of an attempt, followed live from whichever machine runs it.

import { ApiError, call } from './api.js';
import { button, describe, draw, h, island, saveFile, sleep } from './dom.js';
import { markdown } from './markdown.js';
import { segments, select } from './parts.js';
import { to } from './router.js';

const TAIL_LINES = 1000;
const POLL_MS = 1000;
/** Older output is dropped from the page beyond this; the download has all of it. */
const CHARACTERS_MAX = 300_000;
/** What the node reads of a log for one response. */
const RESPONSE_BYTES_MAX = 256 * 1024;
const FORMS = { transcript: 'Transcript', raw: 'Raw' };
/** Output is added and dropped in blocks of whole lines. */
const BLOCK = /(?:[^\n]{0,2000}\n){1,100}|[^]{1,2000}/g;

/** Remove terminal colours and cursor movements. */
export const stripEscapes = (text) => text.replace(/\x1b\[[0-?]*[ -/]*[@-~]|\r(?=\n)/g, '');

export function logView(task, chosen, chosenForm) {
  const attempts = task.attempts.toReversed();
  if (!attempts.length) return h('p.none', {}, 'This task has not run yet.');
  // Which agent ran is known only once it has reported its usage.
  const { run, attempt, node_id: machine, agent, outcome } = attempts.find((item) => item.run === Number(chosen)) ?? attempts[0];
  const mayHaveEvents = Boolean(agent) || outcome === 'running';
  const form = chosenForm in FORMS ? chosenForm : mayHaveEvents ? 'transcript' : 'raw';
  return [
    h('div.log-bar', {},
      select({ 'aria-label': 'Run', 'data-change': 'chooseAttempt' },
        attempts.map((item) => [item.run, `Run ${item.run}: ${item.outcome}, ${item.by}`]), run),
      h('div.actions', {}, segments('log', FORMS, form),
        button('', 'downloadLog', 'Download', { node: task.id, attempt, machine, name: `${task.short}-${attempt}.log` }))),
    island('div', `${task.id} ${attempt} ${machine} ${form}`, (element) => follow(element, { node: task.id, attempt, machine }, form === 'transcript')),
  ];
}

async function follow(element, run, transcript) {
  const lines = h('pre.log', { tabindex: '0', role: 'region', 'aria-label': 'Output' });
  const status = h('p.meta', {}, 'Loading…');
  element.append(lines, status);
  let after;
  let part;
  let isCut = false;
  while (element.isConnected) {
    try {
      const chunk = await call('task_log', { ...run, part, after, transcript, lines: TAIL_LINES });
      const { text, entries, place: offset, over } = chunk;
      part = chunk.part;
      const isTail = transcript ? offset > RESPONSE_BYTES_MAX || entries.length === TAIL_LINES : new Blob([text]).size < offset;
      isCut = append(lines, entries ?? [{ kind: 'output', text }]) || isCut || (after === undefined && isTail);
      after = offset;
      status.textContent = `${over ? 'End of output.' : 'Following…'}${isCut ? ' Download the log to see its beginning.' : ''}`;
      if (over) return;
      await sleep(text.length > CHARACTERS_MAX / 10 ? 20 : POLL_MS);
    } catch (error) {
      status.textContent = error instanceof ApiError ? describe(error) : 'Reconnecting…';
      await sleep(2 * POLL_MS);
    }
  }
}

/** Add output, and keep the end in view if it was. Returns whether old output was dropped. */
function append(lines, entries) {
  if (!entries.some(({ text }) => text)) return false;
  const isAtEnd = lines.scrollHeight - lines.scrollTop - lines.clientHeight < 40;
  for (const { kind, text } of entries) (kind === 'output' ? appendOutput : appendEntry)(lines, stripEscapes(text), kind);
  let excess = lines.textContent.length - CHARACTERS_MAX;
  const isCut = excess > 0;
  for (; excess > 0; lines.firstChild.remove()) excess -= lines.firstChild.textContent.length;
  if (isAtEnd) lines.scrollTop = lines.scrollHeight;
  return isCut;
}

function appendOutput(lines, text) {
  const last = lines.lastChild;
  const isPartial = last?.nodeName === 'SPAN' && !last.textContent.endsWith('\n');
  if (isPartial) last.remove();
  for (const block of `${isPartial ? last.textContent : ''}${text}`.match(BLOCK) ?? []) lines.append(h('span', {}, block));
}

function appendEntry(lines, text, kind) {
  const entry = lines.appendChild(h('div.entry', { 'data-kind': kind }));
  draw(entry, kind === 'message' ? markdown(text) : text);
}

export const actions = {
  chooseAttempt({ value }) {
    location.hash = to({ run: value });
  },
  async downloadLog({ dataset: { node, attempt, machine, name } }) {
    const parts = [];
    for (let after = 0; ;) {
      const { text, place: offset, over } = await call('task_log', { node, attempt: Number(attempt), machine, after });
      parts.push(text);
      if (over || !text) break;
      after = offset;
    }
    saveFile(name, parts);
  },
};
