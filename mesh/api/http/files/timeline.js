// The activity of a task in order: attempts, questions, answers and comments.

import { call } from './api.js';
import { correctionTag } from './corrections.js';
import { answerText, questionText } from './decisions.js';
import { h, island } from './dom.js';
import { compact, costOf, duration, plain, time } from './format.js';
import { asWritten, output } from './markdown.js';
import { icon, stageIcon } from './parts.js';
import { to } from './router.js';

const HISTORY_MAX = 200;
const COMMENT_ICON = 'M2.5 3h11v8H8l-3 2.5V11H2.5z';
/** Each outcome of an attempt, with its wording and the stage whose icon it has. */
const OUTCOMES = {
  running: ['is running', 'running'],
  delivered: ['was delivered', 'review'],
  done: ['succeeded', 'done'],
  duplicate: ['duplicated another run', 'cancelled'],
  rejected: ['was sent back', 'failed'],
  returned: ['was returned, which used no attempt', 'paused'],
  failed: ['failed', 'failed'],
  asked: ['stopped to ask', 'paused'],
  released: ['was released', 'cancelled'],
  lost: ['lost its claim', 'cancelled'],
  cancelled: ['was cancelled', 'cancelled'],
};
/** Likewise for the causes of a release. */
const CAUSES = {
  error: ['ended with an error', 'failed'],
  waiting: ['ended in a wait', 'paused'],
  deferred: ['was deferred', 'paused'],
};

export function timeline({ created, attempts = [], corrections = [], questions = [], fields }) {
  // A rejection is also stored as a comment.
  const reasons = new Set(attempts.map(({ reason }) => reason));
  const comments = [fields.comments ?? []].flat().filter((item) => typeof item?.text === 'string' && !reasons.has(item.text));
  const entries = [
    ...attempts.map((item) => [item.started, attempt(item)]),
    ...comments.map((item, index) => [item.at, comment(item, index, questions)]),
    ...corrections.filter(({ kind }) => kind === 'message').map((item) => [item.at, message(item)]),
  ].sort(([a], [b]) => new Date(a) - new Date(b));
  return h('ol.timeline', { 'data-key': 'timeline' },
    created.at && entry('created', stageIcon('ready', { 'aria-hidden': 'true' }), [h('b', {}, 'Created'), ` by ${created.by}`], created.at),
    entries.map(([, element]) => element));
}

const entry = (key, symbol, title, at, ...body) => h('li', { 'data-key': key }, symbol,
  h('div.body', {}, h('p.line', {}, h('span', {}, title), at && time(at)), body));

function attempt({ attempt: number, run, node_id: machine, by, started, ended, outcome, cause, reason, explanation, usage, agent, model, usage_is_partial: isPartial, worker_version: version }) {
  const [text, stage] = CAUSES[cause] ?? OUTCOMES[outcome] ?? [outcome, 'cancelled'];
  const facts = [explanation, by, version && `version ${version}`, agent, model, ended && duration(usage.seconds), usage.tokens != null && `${compact(usage.tokens)} tokens`,
    costOf(usage) && `${isPartial ? 'at least ' : ''}${costOf(usage)}`].filter(Boolean);
  return entry(`attempt ${machine} ${number}`, stageIcon(stage, { 'aria-hidden': 'true' }),
    [h('b', {}, `Run ${run}`), ` ${text}`], ended ?? started,
    h('p.meta', {}, facts.join(' · '), ' · ', h('a.link', { href: to({ tab: 'log', run }), 'aria-label': `Log of run ${run}` }, 'Log')),
    reason && outcome !== 'asked' && outcome !== 'done' && h('div.bubble', {}, reason.startsWith('Rejected by') ? asWritten(reason) : output(reason)));
}

function comment({ type, text, author, at, on_behalf_of: person }, index, questions) {
  const repeated = type === 'answer' && questions.find(({ repeat, answer }) => repeat && answer?.at === at);
  const show = type === 'question' ? questionText : asWritten;
  const verb = type === 'question' ? 'asked' : type === 'answer' ? 'answered' : 'commented';
  return entry(`comment ${index}`, type === 'question' ? stageIcon('needs_answer', { 'aria-hidden': 'true' }) : icon(COMMENT_ICON),
    [h('b', {}, plain(author)), ` ${verb}`, typeof person === 'string' && ` on behalf of ${plain(person)}`], at,
    h('div.bubble', {}, repeated ? answerText(repeated) : show(verb === 'commented' ? text : text.replace(/^\w+: /, ''))));
}

const message = (item) => entry(`message ${item.at}`, icon(COMMENT_ICON),
  [h('b', {}, item.by), item.is_now ? ' interrupted with a message ' : ' sent a message ', correctionTag(item)], item.at,
  h('div.bubble', {}, asWritten(item.text)));

/** Every write to an item, latest first. */
export const history = (task) => island('div', `${task.id} ${task.updated.at}`, async (element) => {
  const writes = await call('history', { node: task.id, limit: HISTORY_MAX });
  element.append(h('ol.history', {}, writes.toReversed().map((write) => h('li', { class: write.counts ? null : 'muted' }, time(write.at),
    h('span', {}, h('b', {}, write.session_name ?? write.by), ` ${write.did} ${write.field ?? ''} `,
      write.value != null && h('code', {}, plain(write.value).slice(0, 300)), !write.counts && ` (no effect: ${write.reason})`)))));
  if (writes.length === HISTORY_MAX) element.append(h('p.none', {}, 'Older changes are listed by `mesh history`.'));
});
