// The overview's account of goals and finished tasks. It shows what `mesh report` prints.

import { preview } from './attachments.js';
import { h } from './dom.js';
import { plural, time } from './format.js';
import { landingTag, tag, verdictTag } from './outcomes.js';
import { panel, stageIcon, taskLink } from './parts.js';

/** The node lists at least this many tasks, if there are as many. */
const LISTED_MAX = 20;

export const goalState = ({ judgement, done, subtasks, assumed }) => [judgement
  ? [h('div.tags', {}, verdictTag(judgement)), judgement.criteria.filter(({ is_met: isMet }) => isMet === false).map(({ text }) => remark('Open', text))]
  : h('p.summary', {}, subtasks ? `Open, ${done} of ${plural(subtasks, 'subtask')} done` : 'Open, not planned yet'),
assumed.map((text) => remark('Assumed', text))];

export function finishedWork(report) {
  const { finished: total, finished_in_batches: inBatches } = report.work;
  // A batch has its own panel, and any twenty of its tasks would say nothing.
  const tasks = report.finished_work.filter(({ batch }) => batch == null);
  const unlisted = total - inBatches - tasks.length;
  return panel('Done', total, total === 0 ? h('p.none', {}, 'Nothing was finished in this period.') : h('ul.rows.finished', {},
    tasks.map((task) => h('li', { 'data-key': task.id }, stageIcon(task.landing?.status === 'no_changes' ? null : 'done'), h('div.body', {}, taskLink(task), details(task)), time(task.at))),
    tasks.length >= LISTED_MAX && unlisted > 0 && h('li.none', {}, `and ${unlisted.toLocaleString()} more`),
    inBatches > 0 && h('li.none', {}, `${total > inBatches ? 'and ' : ''}${inBatches.toLocaleString()} in batches`),
    unread(report) && h('li.none', {}, `${unread(report)} of earlier tasks are left out. Choose a shorter period.`)));
}

function unread(report) {
  if (report.are_landings_partial) return 'The landings, flags, assumptions and notes';
  return report.are_remarks_partial && 'The assumptions and notes';
}

const remark = (label, text) => h('p.remark', {}, h('b', {}, `${label}: `), text);

const details = ({ line, landing, flags, assumed, review_notes: notes, images }) => [
  line && h('p.remark', {}, line),
  assumed.map((text) => remark('Assumed', text)),
  notes.map((text) => remark('Reviewer', text)),
  images.length > 0 && h('div.shots', {}, images.map(preview)),
  (landing || flags.length > 0) && h('div.tags', {},
    landing && (line && landing.status === 'no_changes' ? tag('answered, with no changes', 'plain') : landingTag(landing)),
    flags.length > 0 && tag('flagged', 'warn')),
];
