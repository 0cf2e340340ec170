// Comments on the lines of a diff. They stay in this browser until they are sent as one request for changes.

import { button, h } from './dom.js';
import { sendText } from './drafts.js';
import { plural } from './format.js';
import { need } from './rights.js';
import { perform, refresh } from './router.js';

const QUOTED_MAX = 200;
/** By stage: the node's action, the button, and the call that takes a text to the next agent. */
const REQUESTS = {
  review: ['reject', 'Request changes', (node, reject, commit) => ['review', { node, commit, reject, person: true }]],
  landing: ['interrupt', 'Take back and request changes', (to, text) => ['tell', { to, text, now: true }]],
  done: ['reopen', 'Reopen and request changes', (node, reason) => ['reopen', { node, reason }]],
  other: ['message', 'Send to its agent', (to, text) => ['tell', { to, text }]],
};

const requestOf = (stage) => REQUESTS[stage] ?? REQUESTS.other;
export const needOfNotes = ({ id, stage }) => need(requestOf(stage)[0], id);

const storageKey = (node) => `mesh-notes ${node}`;
/** A task's drafts by place. A place names its commit, so a draft outlasts a newer delivery. */
const draftsOf = (node) => JSON.parse(localStorage.getItem(storageKey(node)) ?? '{}');
const placeOf = (commit, file, { before, after }) => `${file}:${after || before} (${after ? 'in' : 'removed by'} ${commit.slice(0, 10)})`;

function editor(node, place, code) {
  const area = h('textarea', { rows: 2, placeholder: 'What should change here?', 'aria-label': `Comment on ${place}` }, draftsOf(node)[place]?.text);
  area.oninput = () => {
    const draft = area.value.trim() ? { code: code.trim().slice(0, QUOTED_MAX), text: area.value } : undefined;
    const drafts = draftsOf(node);
    localStorage.setItem(storageKey(node), JSON.stringify({ ...drafts, [place]: draft }));
    if (!draft !== !drafts[place]) refresh();
  };
  return h('p.line-note', {}, area);
}

/** Return a function that makes a line's number, which opens its comment, and its draft if it has one. */
export function annotator(node, commit, file) {
  const drafts = draftsOf(node);
  return (line) => {
    const place = placeOf(commit, file, line);
    const number = h('button', { type: 'button', 'data-number': line.after, 'aria-label': `Comment on line ${line.after || `${line.before}, removed`}` });
    number.onclick = () => {
      const row = number.parentNode;
      const open = row.nextSibling?.querySelector('textarea');
      if (open?.value === '') return open.parentNode.remove();
      if (!open) row.after(editor(node, place, line.text));
      return row.nextSibling.firstChild.focus();
    };
    return [number, place in drafts && editor(node, place, line.text)];
  };
}

export const hasNotes = (node) => Object.keys(draftsOf(node)).length > 0;

/** `text`, followed by the task's line comments. */
export const withNotes = (node, text = '') => [text.trim(), ...Object.entries(draftsOf(node))
  .map(([place, draft]) => `${place}\n\n    ${draft.code}\n\n${draft.text.trim()}`)].filter(Boolean).join('\n\n');

export function clearNotes(node) {
  localStorage.removeItem(storageKey(node));
  document.querySelectorAll('.line-note').forEach((note) => note.remove());
  refresh();
}

export function notesBar(task) {
  const { id: node, stage, fields } = task;
  const commit = fields.delivered?.commit;
  const drafts = Object.entries(draftsOf(node));
  // The diff has no line for a comment on another commit.
  const earlier = drafts.filter(([place]) => !commit || !place.endsWith(`${commit.slice(0, 10)})`));
  return drafts.length > 0 && h('div.notes-bar', { 'data-key': 'notes' },
    earlier.length > 0 && h('ul.earlier-notes', {}, earlier.map(([place, { text }]) => h('li', { 'data-key': `note ${place}` },
      h('div', {}, h('code', {}, place), h('p.text', {}, text)),
      button('.ghost', 'dropNote', '✕', { node, place }, { 'aria-label': `Discard the comment on ${place}` })))),
    h('span', {}, `${plural(drafts.length, 'line comment')}, not sent`),
    button('.ghost', 'discardNotes', 'Discard', { node }),
    button('.primary', 'sendNotes', requestOf(stage)[1], { node, at: stage, commit, needs: needOfNotes(task) }));
}

export const actions = {
  discardNotes: ({ dataset }) => clearNotes(dataset.node),
  dropNote({ dataset: { node, place } }) {
    localStorage.setItem(storageKey(node), JSON.stringify({ ...draftsOf(node), [place]: undefined }));
    refresh();
  },
  async sendNotes({ dataset: { node, at, commit } }) {
    const form = document.querySelector('[data-submit="reject"]');
    const [, , request] = requestOf(at);
    const send = (text) => perform(...request(node, withNotes(node, text), commit), ({ outlook }) => (outlook ? `Sent: ${outlook}` : 'Changes requested'));
    if (await (form ? sendText(form, send) : send())) clearNotes(node);
  },
};
