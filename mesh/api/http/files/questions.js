// The questions in the inbox. Each keeps its row until the person leaves the view, so that an answer
// moves no other question under their finger.

import { call } from './api.js';
import { answerForm, answerText, questionText } from './decisions.js';
import { h } from './dom.js';
import { route } from './router.js';

/** The oldest answered rows go beyond this number. */
const ROWS_MAX = 200;
/** The questions that have been shown, in that order. One that is closed has an `outcome`. */
const shown = new Map();
let scope;

addEventListener('hashchange', () => route().view !== 'overview' && shown.clear());

export const keyOf = ({ task, id }) => `question ${task.id} ${id}`;

/** The questions to show: those that have a row already, and then the first `room` of the `open` ones. */
export async function questionRows(open, room, under) {
  if (under !== scope) shown.clear();
  scope = under;
  const openKeys = new Set(open.map(keyOf));
  for (const [index, question] of open.entries()) {
    if (index < room || shown.has(keyOf(question))) shown.set(keyOf(question), question);
  }
  await Promise.all([...shown].filter(([key, { outcome }]) => !outcome && !openKeys.has(key))
    .map(async ([, question]) => Object.assign(question, { outcome: await outcomeOf(question) })));
  for (const [key, { outcome }] of shown) if (outcome && shown.size > ROWS_MAX) shown.delete(key);
  return [...shown.values()];
}

async function outcomeOf({ task, id, repeat }) {
  const { questions } = await call('show', { node: task.id }).catch(() => ({}));
  const answer = questions?.find((question) => question.id === id)?.answer;
  if (!answer) return 'No longer open';
  if (answer.timed_out || answer.withdrawn) return answer.text;
  return `Answered “${answerText({ repeat, answer })}” by ${answer.on_behalf_of ?? answer.by}`;
}

/** The outcome covers the controls, which still give the row its height. */
export const questionBody = ({ task, text, outcome, ...question }) => [
  questionText(text),
  h('div.answering', {}, h('div', { inert: Boolean(outcome) }, answerForm(task.id, question)), outcome && h('p.good', { role: 'status' }, outcome)),
];
