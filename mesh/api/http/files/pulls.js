// Pull requests as rows, and deliveries under the ones that they wait for.

import { h } from './dom.js';
import { icon } from './parts.js';

const BUBBLE = 'M2 2.5h12v9H8l-3 2.5v-2.5H2z';
/** Each state has a shape as well as a colour: [name, tone, outline, filled part]. */
const CI = {
  passed: ['CI passed', 'good', 'M3.5 8.5l3 3 6-7'],
  failed: ['CI failed', 'bad', 'M4 4l8 8M12 4l-8 8'],
  pending: ['CI is running', 'warn', 'M8 2.5a5.5 5.5 0 1 0 0 11 5.5 5.5 0 0 0 0-11M8 5v3l2 1.5'],
  stopped: ['CI has stopped', 'warn', 'M4 4h8v8H4z'],
  none: ['No CI result', 'plain', 'M4.5 8h7'],
};
const REVIEWS = {
  approved: ['Approved', 'good', `${BUBBLE}M5.5 7l1.8 1.8 3.2-3.6`],
  changes_requested: ['Changes requested', 'bad', `${BUBBLE}M8 4.8v2.4M8 9.2v.01`],
  none: ['Not reviewed', 'plain', BUBBLE],
};
/** Deeper deliveries are indented no further. */
const DEPTH_MAX = 4;

export const external = (href, text, attributes) => h('a.link', { href, target: '_blank', rel: 'noopener noreferrer', ...attributes }, text);

export const stateIcon = ([name, tone, outline]) => h('span.state', { role: 'img', 'aria-label': name, title: name },
  icon(outline, null, { 'data-tone': tone }));

/** The number of a pull request, and the icons of its CI and its review. The node passes on only web addresses. */
export const pullBadge = ({ number, url, ci, review }) => h('span.pull', {},
  url ? external(url, `#${number}`, { 'aria-label': `Pull request #${number}` }) : `#${number}`,
  stateIcon(CI[ci] ?? CI.none), stateIcon(REVIEWS[review] ?? REVIEWS.none));

/** The same in words. */
export const pullText = ({ state, ci, review, stacked_on: below }) => [
  below ? `${state === 'merged' ? 'merged into' : `${state}, on`} #${below.number}` : state,
  (CI[ci] ?? CI.none)[0].replace('No ', 'no '), (REVIEWS[review] ?? REVIEWS.none)[0].toLowerCase(),
].join(' · ');

/** A wait's reason, without the state that `pullBadge` shows. */
export const pullReason = ({ message }) => message.replace(/^pull request #\d+ \([^)]*\) /, '');

/** Order a queue's tasks so that each follows the one that it waits for, and give each its `depth` and `below`. */
export function stacked(tasks) {
  const byId = new Map(tasks.map((task) => [task.id, task]));
  const above = Map.groupBy(tasks, (task) => [task.pull_request?.stacked_on?.id, ...task.after].find((id) => byId.has(id)));
  const placed = new Map();
  const place = (task, depth, below) => {
    if (placed.has(task.id)) return;
    placed.set(task.id, { ...task, depth: Math.min(depth, DEPTH_MAX), below });
    for (const other of above.get(task.id) ?? []) place(other, depth + 1, task);
  };
  // Tasks in a dependency cycle are reached from no first task.
  for (const task of [...above.get(undefined) ?? [], ...tasks]) place(task, 0);
  return [...placed.values()];
}

/** Marks a row that `stacked` has put under another. */
export const stackIcon = ({ title }) => stateIcon([`Waits for ${title}`, 'plain', 'M4 2.5v6.5h8.5M9.5 6l3 3-3 3']);
