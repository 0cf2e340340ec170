// The overview: what has happened since the last visit, and the inbox of what needs a person.

import { actionButton } from './actions.js';
import { alertLine, staleLine } from './alerts.js';
import { call, write } from './api.js';
import { batches, batchesLast } from './batches.js';
import { hasFailed, noTasks, shownColumns } from './cards.js';
import { conflicted } from './conflicts.js';
import { button, h } from './dom.js';
import { sendText } from './drafts.js';
import { hasRepositories } from './features.js';
import { finishedWork, goalState } from './finished.js';
import { compact, costOf, duration, lastLine, plural, sentence, time } from './format.js';
import { asWritten, excerpt } from './markdown.js';
import { budget } from './mesh.js';
import { hasNotes } from './notes.js';
import { flagList, isObstacle, landingCounts, tag, waitText } from './outcomes.js';
import { composer, count, figure, icon, panel, segments, stageIcon, taskLink, viewHeading } from './parts.js';
import { allowances, costliest, models, progress } from './progress.js';
import { stacked } from './pulls.js';
import { keyOf, questionBody, questionRows } from './questions.js';
import { pullRow } from './queue.js';
import { allowedAmong, need } from './rights.js';
import { background, perform, refresh, to, toTask } from './router.js';
import { service, trouble } from './service.js';
import { tenantTable } from './tenants.js';

/** Items of one sort in the inbox. The rest appear as these are dealt with. */
const SHOWN_MAX = 10;
/** Tasks that are named under one cause. */
const AFFECTED_MAX = 5;
/** The headings of causes whose code does not make one. */
const CAUSES = { unknown_outcome: 'Unknown outcome', unread_message: 'Unread message', revoked_input: 'Revoked result', undone_writes: 'Undone writes', pruned_reopened: 'Reopened after a pruning', pruned_written: 'Late writes', archived_unseen: 'Archived unseen', erased_written: 'Late writes', outside: 'No worker takes it', untaken: 'No worker takes it', file_away: 'File out of reach', budget: 'Budget used up', despite_cancellation: 'Cancelled too late', despite_rejection: 'Rejected too late', despite_reopening: 'Reopened too late', tests_unreviewed: 'Changed tests', old_check_failed: 'Changed check', check_failed: 'Failing work on the target' };
/** The causes whose tasks have rows of their own in the inbox. */
const LISTED = new Set(['question', 'failed', 'blocked', 'conflicting_edits']);
/** What a review is about, unless it is a delivery or a breakdown. */
const SUBJECTS = { goal: 'goal not met', follow_up: 'proposed follow-up', files: 'asks for more' };
/** A longer absence starts a new visit. */
const AWAY_MS = 30 * 60_000;
const VISIT_KEY = 'mesh-visit';
const PERIODS = { '1d': '24 hours', '7d': '7 days', '30d': '30 days' };
const CONFLICT_ICON = 'M8 14V8.5L3.5 4M8 8.5 12.5 4M3 6.5v-3h3M13 6.5v-3h-3';
const MESSAGE_ICON = 'M2.5 3h11v8H8l-3 2.5V11H2.5z';

/** Record that the user is here, and return when the previous visit ended; null on the first. */
function lastVisit() {
  const visit = JSON.parse(localStorage.getItem(VISIT_KEY) ?? '{"previous": null}');
  if (Date.now() - visit.seen > AWAY_MS) visit.previous = visit.seen;
  localStorage.setItem(VISIT_KEY, JSON.stringify({ ...visit, seen: Date.now() }));
  return visit.previous;
}

// Input counts as presence, and a tab that stays open overnight does not.
let previousVisit = lastVisit();
for (const type of ['pointerdown', 'keydown', 'focus']) {
  addEventListener(type, () => {
    const before = previousVisit;
    previousVisit = lastVisit();
    if (previousVisit !== before) refresh();
  });
}

let replyingTo;

export async function overview({ under, since }) {
  const periods = { ...(previousVisit && { visit: 'Since last visit' }), ...PERIODS };
  const period = since in periods ? since : Object.keys(periods)[0];
  const start = period === 'visit' ? new Date(previousVisit).toISOString() : period;
  const [causes, questions, reviews, board] = await Promise.all([
    call('causes', { under }),
    call('questions', { under }),
    call('review', { node: under }),
    call('board', { under, review: true, state: 'stuck', limit: 10 * SHOWN_MAX }),
  ]);
  const report = background('report', 'report', { node: under, since: start, answer: 'short' });
  const isSwarm = under && background('scope', 'show', { node: under, answer: 'short' })?.kind === 'swarm';
  const swarm = isSwarm && background('swarm', 'swarm_summary', { under, since: start });
  const { queues } = causes.some(isPull) ? await call('report', { node: under, queue: true }) : { queues: [] };
  const { columns } = board;
  // The report comes later, and only it looks at all open tasks and at the alerts.
  const reported = report?.causes.filter(({ code }) => !LISTED.has(code)) ?? [];
  const others = causes.filter((cause) => !reported.some(({ key }) => key === cause.key));
  const asked = outsideBatchesFirst(questions, report).filter(({ task }) => !reviews.some(({ id }) => id === task.id));
  const alerts = alertLine();
  const items = inbox([...others, ...reported], asked, await questionRows(asked, SHOWN_MAX, under), withHeldUp(reviews, report), pullStacks(queues), withDisplaced(columns.stuck, report), under);
  const slowed = causes.filter(({ code }) => code === 'worker_slowed');
  const snoozing = causes.filter(({ code }) => code === 'only_snoozing');
  const hosts = causes.filter(({ code }) => code === 'hosts_missing');
  const isEmpty = !under && !items.total && Object.values(columns).every((column) => !column.count);
  return [
    viewHeading('Overview', under && board.under, segments('since', periods, period)),
    staleLine(report?.stale),
    alerts,
    report?.tenant?.wait && h('p.alerts.stale', { 'data-key': 'tenant', role: 'status' }, `This tenant starts no further task: ${report.tenant.wait.message}.`),
    isEmpty ? noTasks() : h('div.page', { 'data-key': 'overview' },
      h('p.now', {}, 'Now: ', [['claimed', 'running'], ['review', hasRepositories() ? 'in review or landing' : 'in review'], ['ready', 'ready'], ['waiting', 'waiting'], ['stuck', allowedAmong('changes', [need('change', under ?? '/')]).size > 0 ? 'for you' : 'for a person']]
        .filter(([name]) => shownColumns(columns).includes(name))
        .map(([name, text]) => h('a', { href: to({ view: 'board', see: name, since: null }) },
          h('b', {}, columns[name].count.toLocaleString()), ` ${text}`))),
      swarm && service(swarm),
      report?.tenants?.map(tenantTable),
      // A service's tasks never run out, so the share of finished tasks says nothing.
      report && !(isSwarm && !report.batches.length) && progress(report),
      !isSwarm && report && trouble(report),
      h('div.split', {},
        h('div.stack', {}, report && [
          hosts.length > 0 && panel('Missing hosts', null, h('ul.inbox', {}, hosts.map(causeItem))),
          slowed.length > 0 && panel('Rate limits', null, h('ul.inbox', {}, slowed.map(causeItem))),
          snoozing.length > 0 && panel('Only snoozing', null, h('ul.inbox', {}, snoozing.map(causeItem))),
          batches(report),
          notes('Goals', [...report.goals, ...report.open_goals], goalState),
          report.hard_budgets.length > 0 && panel('Spending', null, h('ul.rows.budgets', {}, report.hard_budgets.map(budget))),
          notes('Flagged', report.flagged, ({ flags }) => flagList(flags)),
          finishedWork(report),
          notes('Returned', report.returned, returns),
          failedCount(report) > 0 && outcome('Failed', 'failed', failedCount(report), report.failed),
          notes('Cancelled', report.cancelled_tasks, () => null),
          report.duplicates > 0 && ranTwice(report),
        ]),
        h('div.stack.aside', {},
          panel('Inbox', items.total, items.rows.length > 0 && h('ul.inbox', {}, items.rows), !items.total && h('p.none', {}, allClear(report, alerts))),
          report && [allowances(report), costliest(report), models(report)])),
      metrics(report)),
  ];
}

function allClear(report, alerts) {
  if (alerts) return 'Only the alerts above need you.';
  return report && !report.stale ? 'Nothing needs you.' : 'Nothing has arrived so far.';
}

/** Give each review the number of tasks that wait for it, once the report has arrived. */
function withHeldUp(reviews, report) {
  const counts = new Map(report?.causes.flatMap(({ tasks }) => tasks).map(({ id, holds_up: number }) => [id, number]));
  return reviews.map((task) => ({ ...task, holdsUp: counts.get(task.id) }));
}

/** The tasks that the report names under the causes with these codes, apart from those of batches. */
const outsideBatches = (report, ...codes) => (report?.causes ?? []).filter(({ code }) => codes.includes(code))
  .flatMap(({ code, tasks }) => tasks.filter(({ batch }) => batch == null).map((task) => ({ ...task, code })));

function outsideBatchesFirst(questions, report) {
  const ids = new Set(outsideBatches(report, 'question').map(({ id }) => id));
  return questions.toSorted((one, other) => ids.has(other.task.id) - ids.has(one.task.id));
}

/** Put first the failed and blocked tasks outside batches, which the board's latest may lack. */
function withDisplaced(stuck, report) {
  if (!report?.batches.length) return stuck;
  const cards = new Map(stuck.tasks.map((card) => [card.id, card]));
  const isCut = stuck.count > cards.size;
  const first = outsideBatches(report, 'failed', 'blocked').filter(({ id }) => isCut || cards.has(id))
    .map(({ code, message, ...task }) => cards.get(task.id) ?? { ...task, status: code, stage: code === 'failed' ? code : 'waiting', error: message });
  return { ...stuck, tasks: [...first, ...stuck.tasks.filter((card) => !first.includes(card))] };
}

const isPull = (wait) => wait?.code === 'pull_request' && wait.needs_person;

/** The pull requests that need a person, each as the rows of its whole stack. */
function pullStacks(queues) {
  const stacks = [];
  for (const task of queues.flatMap(({ tasks }) => stacked(tasks))) {
    if (task.below) stacks.at(-1).push(task);
    else stacks.push([task]);
  }
  return stacks.filter((stack) => stack.some(({ wait }) => isPull(wait)));
}

const failedCount = ({ work }) => work.by_stage.failed ?? 0;

function metrics(report) {
  const metric = (name, value, note, tone) => figure(name, report ? value(report) : '…', report ? note(report) : '\u00a0', tone);
  return h('dl.figures', {},
    metric('Done', ({ work }) => work.finished.toLocaleString(), ({ usage, ...data }) => [
      `${plural(usage.runs, 'run')}, ${duration(usage.seconds)}`, landingCounts(data) && `; ${landingCounts(data)}`]),
    metric('Failed', (data) => failedCount(data).toLocaleString(), () => 'now, from any period', report && failedCount(report) > 0 && 'bad'),
    metric('Ran twice', ({ duplicates }) => duplicates.toLocaleString(), () => 'overlapping runs'),
    metric('Cost', ({ usage }) => costOf(usage) ?? '–', ({ usage, pruned }) => [
      usage.tokens == null ? 'no tokens reported' : `${compact(usage.tokens)} tokens`,
      usage.estimated_cost_usd == null ? usage.unpriced_runs > 0 && `, ${usage.unpriced_runs} unpriced` : ', estimated',
      pruned && `; without ${plural(pruned.runs, 'pruned run')}${pruned.cost_usd > 0 ? ` for ${costOf(pruned)}` : ''}`,
    ]));
}

const outcome = (title, stage, total, tasks, describe = () => null, remedy = null) => panel(title, total, h('ul.rows', {},
  batchesLast(tasks).slice(0, SHOWN_MAX).map((task) => h('li', { 'data-key': task.id }, stage && stageIcon(stage), h('div.body', {}, taskLink(task), describe(task)))),
  total > SHOWN_MAX && h('li.none', {}, `and ${(total - SHOWN_MAX).toLocaleString()} more`),
  remedy && h('li.none', {}, sentence(remedy))));

const discardedText = (steps) => steps && h('p.meta', {}, `Discarded: ${steps.map(({ name, machine }) => `${name} on ${machine}`).join(', ')}`);

const ranTwice = ({ duplicates, duplicated, discarded_steps: steps, remedy_for_repeats: remedy }) => outcome('Ran twice', null, duplicates, duplicated, ({ id }) => discardedText(steps?.[id]), remedy);

const returns = (task) => h('p.summary', {},
  Object.entries(task.returns).map(([cause, number]) => `${number} × ${cause}`).join(', '), `, now ${task.stage}: ${task.reason}`);

const notes = (title, tasks, describe) => tasks.length > 0 && panel(title, tasks.length, h('ul.inbox', {},
  batchesLast(tasks).slice(0, SHOWN_MAX).map((task) => item(task.id, null, taskLink(task), null, describe(task))),
  tasks.length > SHOWN_MAX && h('li.none', {}, `and ${(tasks.length - SHOWN_MAX).toLocaleString()} more`)));

function inbox(causes, questions, questionsShown, reviews, pulls, stuck, under) {
  // The message that announces a question would repeat it.
  const messages = (background('messages', 'inbox', { keep: true }) ?? []).filter((message) => !message.to.includes('people'));
  const forPeople = reviews.filter(({ awaits }) => awaits.includes('person'));
  const obstacles = causes.filter(isObstacle);
  const isWorker = ({ code }) => code === 'worker_paused';
  const needing = (stacks) => stacks.flat().filter(({ wait }) => isPull(wait)).length;
  const blocked = stuck.tasks.filter(({ stage }) => stage !== 'needs_answer');
  const blockedCount = Math.max(blocked.length, stuck.count - new Set([...questions.map(({ task }) => task), ...reviews.filter(({ about }) => about === 'files')].map(({ id }) => id)).size);
  const groups = [
    ['Obstacles', obstacles.filter((cause) => !isWorker(cause) && !isPull(cause)), causeItem],
    ['Questions', questionsShown, questionItem, questions.length, null, questions.length - questionsShown.filter(({ outcome: closed }) => !closed).length, Infinity],
    ['Reviews', forPeople, reviewItem],
    ['Pull requests', pulls, (stack) => stack.map(pullRow), needing(pulls), null, needing(pulls.slice(SHOWN_MAX))],
    ['Conflicts', conflicted(under), conflictItem],
    ['Paused workers', obstacles.filter(isWorker), causeItem],
    ['Failed or blocked', blocked, stuckItem, blockedCount,
      blocked.filter(hasFailed).length > 1 && button('.ghost', 'askToRetry', 'Retry all failed', { node: under, needs: need('change', under ?? '/') })],
    ['Messages', messages, messageItem, messages.length, button('.ghost', 'markRead', 'Mark all as read', { needs: need('change', messages[0]?.id) })],
  ].map(([title, entries, row, total = entries.length, control, rest = total - SHOWN_MAX, room = SHOWN_MAX]) => ({ title, entries: entries.slice(0, room), row, total, control, rest }));
  return {
    total: groups.reduce((sum, group) => sum + group.total, 0),
    rows: groups.filter((group) => group.total || group.entries.length).map(({ title, entries, row, total, control, rest }) => [
      h('li.divider', { 'data-key': title }, h('span', {}, title, ' ', count(total)), control),
      entries.map(row),
      rest > 0 && h('li.none', { 'data-key': `more ${title}` }, `and ${rest.toLocaleString()} more`),
    ]),
  };
}

const item = (key, symbol, top, controls, ...body) => h('li.item', { 'data-key': key }, symbol,
  h('div.body', {}, h('div.line', {}, top), body), controls && h('div.actions', {}, controls));

const questionItem = (question) => item(keyOf(question), question.outcome ? icon(MESSAGE_ICON) : stageIcon('needs_answer'),
  [taskLink(question.task), h('span.meta', {}, `${question.by}, `, time(question.at))], null, questionBody(question));

const reviewItem = (task) => item(`review ${task.id}`, stageIcon('review'),
  [taskLink(task), h('span.meta', {}, SUBJECTS[task.about] ?? task.by, task.files.length > 0 && `, ${plural(task.files.length, 'file')}`,
    task.subtasks.length > 0 && `, proposes ${plural(task.subtasks.length, 'subtask')}`),
    task.holdsUp > 0 && tag(`holds up ${plural(task.holdsUp, 'task')}`, 'warn')],
  [
    h('a.button', { href: toTask(task.id, task.commit && 'changes'), 'aria-label': `Review ${task.title}` }, 'Review'),
    // An approval posts the line comments, which only the task's own page shows.
    !hasNotes(task.id) && button('', 'approve', task.about === 'goal' ? 'Accept as met' : 'Approve', { node: task.id, commit: task.commit, needs: need('approve', task.id) }, { 'aria-label': `Approve ${task.title}` }),
  ],
  task.about === 'files' && h('p.warn', {}, task.files.join(', ')),
  task.verdict && h('p.summary', {}, h('span.good', {}, 'Passed its review. '), excerpt(task.verdict.text ?? '')),
  task.held && h('p.warn', {}, sentence(task.held)),
  task.result && h('p.summary', {}, excerpt(task.result)));

const conflictItem = (task) => item(`conflict ${task.id}`, icon(CONFLICT_ICON), taskLink(task),
  h('a.button', { href: toTask(task.id), 'aria-label': `Resolve ${task.title}` }, 'Resolve'),
  h('p.summary', {}, 'The description has conflicting edits.'));

const causeItem = (cause) => item(`cause ${cause.key}`, stageIcon(/(paused|slowed|snoozing)$/.test(cause.code) ? 'paused' : 'failed', { 'aria-hidden': 'true' }),
  [h('span.title', {}, CAUSES[cause.code] ?? sentence(cause.code.replaceAll('_', ' '))), cause.since && h('span.meta', {}, 'began ', time(cause.since))],
  null, waitText(cause),
  cause.count > 0 && h('p.affected', {}, batchesLast(cause.tasks).slice(0, AFFECTED_MAX).map((task) => taskLink(task)),
    cause.count > AFFECTED_MAX && h('span.meta', {}, `and ${(cause.count - AFFECTED_MAX).toLocaleString()} more`)));

const stuckItem = (task) => item(`stuck ${task.id}`, stageIcon(task.stage),
  [taskLink(task), h('span.meta', {}, task.parent && `in ${task.parent}, `, task.failures > 0 && `${plural(task.failures, 'failed attempt')}, `, task.at && time(task.at))],
  hasFailed(task)
    ? button('', 'retry', 'Retry', { node: task.id, needs: need('redrive', task.id) }, { 'aria-label': `Retry ${task.title}` })
    : actionButton('unblock', task, { 'aria-label': `Unblock ${task.title}` }),
  h('p.summary', {}, task.error ? lastLine(task.error) : sentence((task.why ?? '').replace(/^is /, ''))));

const messageItem = ({ id, from, text, at }) => item(`message ${id}`, icon(MESSAGE_ICON),
  [h('span.title', {}, from), h('span.meta', {}, time(at))],
  replyingTo !== id && button('', 'startReply', 'Reply', { message: id, needs: need('add', '/') }, { 'aria-label': `Reply to ${from}` }),
  asWritten(text),
  replyingTo === id && composer('reply', id, `Reply to ${from}`, h('button.primary', {}, 'Send'), { message: id, to: from }));

export const actions = {
  markRead: () => perform('inbox', {}, 'Marked as read'),
  async startReply(control) {
    const row = control.closest('li');
    replyingTo = control.dataset.message;
    new MutationObserver((_, observer) => {
      const field = row.querySelector('textarea');
      field?.focus();
      if (field) observer.disconnect();
    }).observe(row, { childList: true, subtree: true });
    refresh();
  },
  async reply(form) {
    const { dataset } = form;
    await sendText(form, (text) => write('tell', { to: dataset.to, text }));
    replyingTo = undefined;
    await perform('inbox', { node: dataset.message }, `Reply sent to ${dataset.to}`);
  },
};
