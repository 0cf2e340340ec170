// The sheet that shows one task or other item, with the decision that it waits for.

import { PLAIN, actionButton } from './actions.js';
import { call } from './api.js';
import { attachments, isAttachment } from './attachments.js';
import { breakdown } from './breakdown.js';
import { MERGED_FIELDS, mergedText } from './conflicts.js';
import { messageBox, revertBox } from './corrections.js';
import { answerForm, questionText } from './decisions.js';
import { changes, isEvidence } from './diff.js';
import { button, draw, h, island, notify, showError } from './dom.js';
import { sendText } from './drafts.js';
import { emittedSection } from './emitted.js';
import { openForm } from './form.js';
import { compact, costOf, duration, plain, sentence, time } from './format.js';
import { logView } from './log.js';
import { asWritten, markdown, output } from './markdown.js';
import { hasNotes, notesBar } from './notes.js';
import { criteriaList, judgement, outcome, pullRequest, waitText } from './outcomes.js';
import { PRIORITIES, composer, count, label, stageBadge, stageIcon, taskLink } from './parts.js';
import { watchingPlaces } from './presses.js';
import { pullReason } from './pulls.js';
import { need, restrict } from './rights.js';
import { perform, route, to, toTask } from './router.js';
import { history, timeline } from './timeline.js';
import { discardedStepSection, inputSection, resultText, stepErrorSection, stepSection, unreadSection } from './values.js';

const sheet = document.getElementById('sheet');
const sheetContent = document.getElementById('inside');
const RELATED_MAX = 50;
/** A long text continues in further fields. */
const BODY = /^body(_\d+)?$/;
const INSTANT = /^\d{4}-\d\d-\d\dT[\d:.]+Z$/;
/** Fields that have a place of their own, or that only record how the task is being processed. */
const SHOWN_ELSEWHERE = new Set([...MERGED_FIELDS, 'title', 'status', 'priority', 'comments', 'depends_on', 'waived', 'blocks',
  'labels', 'delivered', 'attested', 'reviewed']);
/** For decisions that are not on a delivery: the heading, both buttons, and the question of the text field. */
const REQUESTS = {
  goal: ['Goal not met: you decide', 'Accept as met', 'Plan again', 'What is missing?'],
  judge: ['Waiting for a judge; you may decide instead', 'Accept as met', 'Plan again', 'What is missing?'],
  follow_up: ['Proposed as a follow-up', 'Approve', 'Reject', 'Why is it not needed?'],
  files: ['Its agent asks for more files', 'Grant', 'Refuse', 'What should it do instead?'],
};
/** Markers, which are no work. */
const MARKERS = new Set(['judgement', 'revert']);
let shownId;

export async function showTask({ task: node, tab, run, log }) {
  if (sheet.dataset.form) return;
  if (!node) {
    closeSheet();
    return;
  }
  let task;
  try {
    task = await call('show', { node });
  } catch (error) {
    if (error.status === 401 || !(error.status < 500)) throw error;
    showError(error);
    location.hash = toTask(null);
    return;
  }
  const showAll = (ids = []) => Promise.all(ids.slice(0, RELATED_MAX).map((id) => call('show', { node: id, answer: 'short' }).catch(() => ({ id }))));
  const [needs, neededBy, children, files, reviews] = await Promise.all([
    showAll(task.fields.depends_on),
    showAll(task.needed_by),
    task.children ? call('tree', { node, depth: 1, limit: RELATED_MAX + 1, answer: 'short' }) : [],
    task.stage ? call('file_list', { node }) : [],
    ['review', 'needs_answer'].includes(task.stage) ? call('review', { node }) : [],
  ]);
  const article = h('article', {},
    topBar(task),
    h('div.main', {},
      h('h2', { id: 'sheet-title', tabindex: '-1' }, task.title || task.short),
      decision(task, reviews.find(({ id }) => id === task.id)),
      waiting(task),
      outcome(task),
      task.late_results?.map((late) => lateResult(task, late)),
      messageBox(task),
      revertBox(task),
      verdict(task, reviews.find(({ id }) => id === task.id)),
      tabs(task, files, tab, run, log),
      notesBar(task)),
    h('div.side', {}, properties(task), controls(task, children),
      related('Depends on', needs, task.fields.depends_on?.length, (other) => waiver(task, other)),
      related('Blocks', neededBy, task.needed_by?.length),
      related('Contains', children.slice(1).filter(({ id, kind }) => !MARKERS.has(kind) && id !== task.result?.document && !files.some((file) => file.id === id)), task.children)));
  const content = await restrict(article, task);
  // The user may have closed the sheet or opened something else meanwhile.
  if (sheet.dataset.form || route().task !== node || (shownId && !sheet.open)) return;
  const isNew = shownId !== task.id;
  if (isNew) sheetContent.replaceChildren();
  shownId = task.id;
  watchingPlaces(sheetContent, () => draw(sheetContent, content));
  if (!sheet.open) sheet.showModal();
  // A screen reader starts with the title.
  if (isNew) sheet.querySelector('h2').focus();
}

export function closeSheet() {
  delete sheet.dataset.form;
  shownId = undefined;
  if (sheet.open) sheet.close();
}

sheet.addEventListener('close', () => {
  // The event is queued, so the sheet may be showing something else by now.
  if (sheet.open) return;
  const wasShowing = shownId;
  closeSheet();
  sheetContent.replaceChildren();
  if (wasShowing) location.hash = toTask(null);
});
sheet.addEventListener('click', ({ target }) => target === sheet && !sheet.dataset.form && sheet.close());

const topBar = ({ parent, path, short }) => h('div.top', {},
  h('p.meta', {}, parent && [h('a', { href: toTask(parent) }, path.split('/').slice(1, -1).join(' › ')), ' › '], h('code', {}, short)),
  button('.ghost.close', 'close', '✕', {}, { 'aria-label': 'Close' }));

/** The question, review or failure that needs a person. */
function decision(task, review) {
  const callout = (title, ...content) => h('section.callout', { 'data-key': `decision ${task.stage}`, 'data-stage': task.stage },
    h('h3', {}, stageIcon(task.stage, { 'aria-hidden': 'true' }), title), content);
  const criteria = review && task.judgement && criteriaList(task.judgement);
  const request = REQUESTS[task.wait?.code === 'judge' ? 'judge' : review?.about];
  if (request) {
    const [title, approve, reject, placeholder] = request;
    return callout(title, criteria, review?.result && resultText(task, review.result), review?.document && longResult(task, review.document),
      composer('reject', task.id, placeholder, [h('button', { 'data-needs': need('reject', task.id) }, reject),
        button('.primary', 'approve', approve, { node: task.id, about: review?.about, needs: need('approve', task.id) })], { node: task.id }));
  }
  if (task.stage === 'needs_answer') {
    const open = task.questions.filter(({ answer }) => !answer);
    return open.length > 0 && callout(`${open[0].by} asks`, open.map((question) => [questionText(question.text), answerForm(task.id, question)]));
  }
  if (task.stage === 'failed') {
    return callout(sentence(task.status), task.failure && output(task.failure),
      h('div.actions', {}, button('.primary', 'retry', 'Retry', { node: task.id, needs: need('redrive', task.id) })));
  }
  if (!review) return null;
  const data = { node: task.id, about: review.about, ...(review.commit && { commit: review.commit }) };
  return callout(task.judgement?.verdict === 'not_met' ? 'Goal not met: further subtasks are proposed' : review.awaits.includes('person') ? 'Waiting for your review' : 'Waiting for a validator',
    h('p.meta', {}, review.by ? `Delivered by ${review.by}` : 'Completed without passing its gates',
      review.commit && [' as ', h('code', {}, review.commit.slice(0, 10))], review.gates.length > 0 && ` · Gates: ${review.gates.join(', ')}`),
    criteria,
    review.result && resultText(task, review.result),
    review.document && longResult(task, review.document),
    review.subtasks.length > 0 && breakdown(review.subtasks),
    review.verdict && h('div.verdict', { 'data-key': 'verdict' },
      h('p', {}, h('b.good', {}, 'Passed its review'), ' ', h('span.meta', {}, `by ${review.verdict.by}`)),
      review.verdict.text && asWritten(review.verdict.text)),
    composer('reject', task.id, review.about === 'breakdown' ? 'What should change? With Approve, this goes to the subtasks’ agents' : 'What should the next attempt change?',
      [h('button', { formnovalidate: hasNotes(task.id), 'data-needs': need('reject', task.id) }, 'Request changes'),
        button('.primary', 'approve', 'Approve', { ...data, needs: need('approve', task.id) })], data));
}

/** Whether a goal is met, unless `decision` shows the same text. */
const verdict = (task, review) => task.judgement && !review && judgement(task.judgement);

/** Why a task waits, unless `decision` or the properties say it. */
function waiting({ wait, unserved, stage, pull_request: pull }) {
  if (!wait && unserved) {
    return h('section.callout', { 'data-key': 'wait', 'data-tone': 'plain' }, h('h3', {}, 'Waiting'), h('p.wait', {}, `No worker is running for its swarm, ${unserved.path}.`));
  }
  const isSaid = !wait || ['question', 'review', 'failed', 'files', 'follow_up', 'not_met', 'judge'].includes(wait.code) || (['waiting', 'paused'].includes(stage) && !wait.needs_person);
  return !isSaid && h('section.callout', { 'data-key': 'wait', 'data-tone': wait.needs_person ? 'warn' : 'plain' },
    h('h3', {}, wait.needs_person ? 'Needs a person' : wait.code === 'checking' ? 'Landing' : 'Waiting', wait.since && h('span.meta', {}, 'began ', time(wait.since))),
    wait.code === 'pull_request' && pull ? [pullRequest(pull), h('p.wait', {}, `It ${pullReason(wait)}`)] : waitText(wait));
}

const lateResult = (task, { by, at, text, document: long }) => h('section.callout', { 'data-key': `late ${by} ${at}`, 'data-tone': 'plain' },
  h('h3', {}, `Late result from ${by}`, h('span.meta', {}, time(at))), text && resultText(task, text), long && longResult(task, long));

function tabs(task, files, chosen, run, form) {
  const attached = files.filter(isAttachment);
  const hasChanges = task.fields.delivered?.commit || files.some(isEvidence);
  const panes = Object.entries({
    activity: ['Activity', () => activity(task)],
    changes: hasChanges && ['Changes', () => changes(task, files)],
    log: task.stage && ['Log', () => logView(task, run, form)],
    files: task.stage && [['Files', attached.length > 0 && count(attached.length)], () => attachments(task, attached)],
    history: ['History', () => history(task)],
  }).filter(([, pane]) => pane);
  const [current, [, content]] = panes.find(([name]) => name === chosen) ?? panes[0];
  return [
    h('div.tabs', { 'data-key': 'tabs' }, panes.map(([name, [title]]) =>
      h('a', { href: toTask(task.id, name), 'aria-current': name === current && 'true' }, title))),
    h('div.pane', { 'data-key': `pane ${current}` }, content()),
  ];
}

const bodyParts = (fields) => Object.keys(fields).filter((name) => BODY.test(name))
  .sort((a, b) => a.localeCompare(b, 'en', { numeric: true })).map((name) => plain(fields[name]));

/** A result of several lines is stored as a document of its own. */
const longResult = (task, node) => island('div.long-result', node, async (element) => {
  element.tabIndex = 0;
  draw(element, resultText(task, bodyParts((await call('show', { node })).fields).join('')));
});

function activity(task) {
  const { fields, result, alternates } = task;
  const body = bodyParts(fields);
  const isVerbatim = ['result', 'message'].includes(task.kind);
  const section = (name) => h('div.description', { 'data-key': `field ${name}` },
    name !== 'description' && name !== 'body' && h('h3', {}, sentence(name.replaceAll('_', ' '))),
    name === 'body' && (isVerbatim || body.length > 1) ? (isVerbatim ? asWritten : markdown)(body.join('')) : mergedText(task.id, name, plain(fields[name])));
  return [
    MERGED_FIELDS.filter((name) => fields[name]).map(section),
    inputSection(task),
    emittedSection(task),
    result && [result, ...alternates].map((item, index) => (item.text || item.document) && h('section.callout', { 'data-key': `result ${index}`, 'data-stage': 'done' },
      h('h3', {}, index ? 'Duplicate result' : 'Result', h('span.meta', {}, `${item.by}, `, time(item.at))),
      item.text ? resultText(task, item.text) : longResult(task, item.document))),
    stepSection(task),
    stepErrorSection(task),
    discardedStepSection(task),
    unreadSection(task),
    timeline(task),
    composer('comment', task.id, task.stage === 'done' ? 'Leave a comment; an agent reads it only if you reopen the task' : 'Leave a comment', h('button', { 'data-needs': need('comment', task.id) }, 'Comment')),
  ];
}

function properties(task) {
  const { fields, claim, usage } = task;
  const isHeld = claim && claim.lease !== 'over';
  const rows = [
    [task.stage ? 'Stage' : 'Status', [stageBadge(task), task.archived && h('span.warn', {}, ' (archived)')]],
    ['Reason', ['waiting', 'paused'].includes(task.stage) && task.why && sentence(task.why.replace(/^is /, ''))],
    ['Part', task.part && [h('a', { href: toTask(task.part.id) }, task.part.number.toLocaleString()), ', since its last restart']],
    ['Part', task.part_of && [`${task.part_of.number.toLocaleString()} of `, h('a', { href: toTask(task.part_of.address) }, 'a restarted task')]],
    ['Hosts', task.majority && [task.majority.hosts.map(({ name, is_linked: isLinked }) => (isLinked ? name : `${name} (no link)`)).join(', '),
      !task.majority.has_majority && h('p.warn', {}, 'This machine lacks the majority')]],
    ['Priority', PRIORITIES[task.priority]],
    ['Labels', fields.labels && h('span.tags', {}, [fields.labels].flat().map(plain).map(label))],
    ['Claimed by', isHeld && [claim.name, ' ', time(claim.since),
      claim.lease === 'silent' ? h('p.warn', {}, 'Unresponsive; others may take over') : claim.away && h('p.warn', {}, 'Offline')]],
    ['Runs', usage?.runs > 0 && usage.runs.toLocaleString()],
    ['Time', usage?.seconds > 0 && duration(usage.seconds)],
    ['Cost', costOf(usage ?? {}) ?? false],
    ['Mapped tasks', task.mapped && [`${task.mapped.done.toLocaleString()} of ${task.mapped.tasks.toLocaleString()} done`, costOf(task.mapped.usage) && `, ${costOf(task.mapped.usage)}`]],
    ['Tokens', usage?.tokens != null && compact(usage.tokens)],
    ...task.budgets.map(({ of, percent }) => ['Budget', `${percent}% used in ${of.title}`]),
    ...Object.entries(fields).filter(([name]) => !SHOWN_ELSEWHERE.has(name) && !BODY.test(name)).map(([name, value]) =>
      [sentence(name.replaceAll('_', ' ')), INSTANT.test(value) ? new Date(value).toLocaleString() : plain(value)]),
  ];
  return h('dl.properties', {}, rows.filter(([, value]) => value).map(([name, value]) => [h('dt', {}, name), h('dd', {}, value)]));
}

function controls(task, children) {
  const { id: node, stage } = task;
  const offer = (action, act, text) => task.actions.includes(action) && button('', act, text, { needs: need(action, node) });
  const hasSubtasks = children.some(({ id, kind }) => id !== node && kind === 'task');
  return h('div.actions', {},
    offer('edit', 'edit', 'Edit'),
    // `decision` has the button that retries.
    Object.keys(PLAIN).filter((action) => action !== 'redrive' && task.actions.includes(action)).map((action) => actionButton(action, task)),
    offer('create', 'addChild', stage ? 'Add subtask' : 'Add task'),
    !stage && task.children > 0 && h('a.button', { href: to({ view: 'board', under: node }, {}) }, 'Board'),
    (stage ? hasSubtasks : task.children > 0) && h('a.button', { href: to({ view: 'graph', under: node, show: stage && 'all' }, {}) }, 'Graph'),
    offer('archive', 'archive', 'Archive'));
}

/** `total` counts the items before the list was cut at `RELATED_MAX`. */
const related = (title, items, total, extra = () => null) => items.length > 0 && h('section', { 'data-key': title },
  h('h3', {}, title, ' ', count(items.length + Math.max(0, total - RELATED_MAX))),
  h('ul.related', {}, items.map((item) => h('li', {}, stageIcon(item.stage), taskLink(item), extra(item))),
    total > RELATED_MAX && h('li.meta', {}, `and ${(total - RELATED_MAX).toLocaleString()} more`)));

function waiver(task, other) {
  if (task.fields.waived?.includes(other.id)) return h('span.meta', {}, 'waived');
  return task.waits_for?.includes(other.id)
    && button('.ghost', 'waive', 'Waive', { on: other.id, needs: need('waive', task.id, other.id) }, { 'aria-label': `Stop waiting for ${other.title}` });
}

export const actions = {
  close: () => sheet.close(),
  edit: async () => openForm({ task: await call('show', { node: shownId }) }),
  addChild: () => openForm({ under: shownId }),
  waive: ({ dataset }) => perform('dep_waive', { node: shownId, on: dataset.on }, 'Dependency waived'),
  comment: (form) => sendText(form, (text) => perform('comment', { node: shownId, text }, 'Comment added')),
  async archive() {
    const node = shownId;
    if (!await perform('archive', { node }, 'Archived')) return;
    sheet.close();
    notify('Archived', () => perform('unarchive', { node }, 'Restored'));
  },
};
