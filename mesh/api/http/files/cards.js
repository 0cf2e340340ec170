// The query and the task details that the board and the list share.

import { call } from './api.js';
import { button, h } from './dom.js';
import { filterArguments } from './filters.js';
import { duration, lastLine, sentence } from './format.js';
import { excerpt } from './markdown.js';
import { hasRepositories } from './features.js';
import { empty } from './parts.js';
import { to } from './router.js';

/** Each column with its title, and the stage whose icon it has. */
export const COLUMNS = {
  stuck: ['Needs you', 'needs_answer'],
  waiting: ['Waiting', 'waiting'],
  ready: ['Ready', 'ready'],
  claimed: ['Running', 'running'],
  review: ['In review', 'review'],
  // It also has the cancelled tasks, and is not limited to the overview's period.
  ended: ['Ended', 'done'],
};
/** The names of the columns to show. Without repositories, work is in review only if it has a gate. */
export const shownColumns = (columns) => Object.keys(COLUMNS).filter((name) => name !== 'review' || columns.review.count > 0 || hasRepositories());

const FIRST_CARDS = 30;
/** The most cards that the node returns for one column. */
const CARDS_MAX = 2000;

export async function fetchColumns(address) {
  const args = { ...filterArguments(address), under: address.under, review: true, displaced: true, limit: FIRST_CARDS };
  const [board, more] = await Promise.all([
    call('board', args),
    address.more && call('board', { ...args, state: address.more, limit: Number(address.limit) || FIRST_CARDS }),
  ]);
  if (more) board.columns[address.more] = more.columns[address.more];
  return { ...board, total: Object.values(board.columns).reduce((sum, column) => sum + column.count, 0) };
}

export function showMore(name, { count, tasks }) {
  const rest = (count - tasks.length).toLocaleString();
  return count > tasks.length && h('li.more', { 'data-key': 'more' }, tasks.length < CARDS_MAX
    ? h('a', { href: to({ more: name, limit: Math.min(tasks.length * 4, CARDS_MAX) }) }, `Show more (${rest} left)`)
    : `Use a filter to see the other ${rest}`);
}

export const noTasks = () => empty('No tasks yet',
  ['Create one, or load a backlog with ', h('code', {}, 'mesh import'), '.'],
  ['Then start an agent with ', h('code', {}, 'mesh work'), '.'],
  button('.primary', 'new', 'New task', { needs: 'add' }));

export const noMatches = () => empty('No matching tasks', 'Change or clear the filters.');

export const hasFailed = ({ stage }) => stage === 'failed';

/** One line that explains the task's stage. */
export function reason(task) {
  switch (task.stage) {
    case 'needs_answer': return typeof task.question === 'string' && h('p.reason', {}, task.question);
    case 'failed': return h('p.reason.bad', {}, task.error ? lastLine(task.error) : 'Expired or failed without a reason');
    case 'landing': return h('p.reason', {}, 'Waiting to land');
    case 'paused': return h('p.reason', {}, 'Paused');
    case 'done': return task.result && h('p.reason', {}, excerpt(task.result));
    case 'waiting': return h('p.reason', {}, obstacle(task));
    default: return null;
  }
}

function obstacle({ why, waits_for: named, waits_count: total }) {
  if (!total) return sentence((why ?? '').replace(/^is /, ''));
  return `After ${named.map(({ title }) => title).join(', ')}${total > named.length ? ` and ${total - named.length} more` : ''}`;
}

export function dueDate({ due, stage }) {
  if (!due || stage === 'done' || stage === 'cancelled') return null;
  const seconds = (new Date(due) - Date.now()) / 1000;
  return h('span', { class: seconds < 0 ? 'bad' : null, title: new Date(due).toLocaleString() },
    seconds < 0 ? `${duration(-seconds)} overdue` : `Due in ${duration(seconds)}`);
}

export function owner({ who, is_silent: isSilent, assignees }) {
  if (who) return h('span', { class: isSilent ? 'owner warn' : 'owner' }, isSilent ? `${who} (unresponsive)` : who);
  return assignees.length > 0 && h('span.owner', {}, `For ${assignees.join(', ')}`);
}
