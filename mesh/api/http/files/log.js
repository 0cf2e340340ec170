// The output of an attempt, followed live from whichever machine runs it.

import { ApiError, call } from './api.js';
import { button, describe, h, island, saveFile, sleep } from './dom.js';
import { select } from './parts.js';
import { to } from './router.js';

const TAIL_LINES = 1000;
const POLL_MS = 1000;
/** Older output is dropped from the page beyond this; the download has all of it. */
const CHARACTERS_MAX = 300_000;
/** Output is added and dropped in blocks of whole lines. */
const BLOCK = /(?:[^\n]{0,2000}\n){1,100}|[^]{1,2000}/g;

/** Remove terminal colours and cursor movements. */
export const stripEscapes = (text) => text.replace(/\x1b\[[0-?]*[ -/]*[@-~]|\r(?=\n)/g, '');

export function logView(task, chosen) {
  const attempts = task.attempts.toReversed();
  if (!attempts.length) return h('p.none', {}, 'This task has not run yet.');
  const attempt = Number(chosen) || attempts[0].attempt;
  return [
    h('div.log-bar', {},
      select({ 'aria-label': 'Attempt', 'data-change': 'chooseAttempt' },
        attempts.map((item) => [item.attempt, `Attempt ${item.attempt}: ${item.outcome}, ${item.by}`]), attempt),
      button('', 'downloadLog', 'Download', { node: task.id, attempt, name: `${task.short}-${attempt}.log` })),
    island('div', `${task.id} ${attempt}`, (element) => follow(element, task.id, attempt)),
  ];
}

async function follow(element, node, attempt) {
  const lines = h('pre.log', { tabindex: '0', role: 'region', 'aria-label': 'Output' });
  const status = h('p.meta', {}, 'Loading…');
  element.append(lines, status);
  let after;
  let isCut = false;
  while (element.isConnected) {
    try {
      const { text, place: offset, over } = await call('task_log', { node, attempt, after, lines: TAIL_LINES });
      // A first chunk that is shorter than its end offset is only the end of the log.
      isCut = append(lines, stripEscapes(text)) || isCut || (after === undefined && new Blob([text]).size < offset);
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
function append(lines, text) {
  if (!text) return false;
  const isAtEnd = lines.scrollHeight - lines.scrollTop - lines.clientHeight < 40;
  const last = lines.lastChild;
  const isPartial = last && !last.textContent.endsWith('\n');
  if (isPartial) last.remove();
  for (const block of `${isPartial ? last.textContent : ''}${text}`.match(BLOCK)) lines.append(h('span', {}, block));
  let excess = lines.textContent.length - CHARACTERS_MAX;
  const isCut = excess > 0;
  for (; excess > 0; lines.firstChild.remove()) excess -= lines.firstChild.textContent.length;
  if (isAtEnd) lines.scrollTop = lines.scrollHeight;
  return isCut;
}

export const actions = {
  chooseAttempt({ value }) {
    location.hash = to({ attempt: value });
  },
  async downloadLog({ dataset: { node, attempt, name } }) {
    const parts = [];
    for (let after = 0; ;) {
      const { text, place: offset, over } = await call('task_log', { node, attempt: Number(attempt), after });
      parts.push(text);
      if (over || !text) break;
      after = offset;
    }
    saveFile(name, parts);
  },
};
