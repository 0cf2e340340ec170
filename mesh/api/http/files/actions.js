// The node's actions that need no text, as buttons of a task and as moves on the board.

import { call } from './api.js';
import { button } from './dom.js';
import { sentence } from './format.js';
import { STAGES } from './parts.js';
import { need } from './rights.js';
import { perform } from './router.js';

/** Each action's label, its operation and the further arguments, in the order of the buttons. */
export const PLAIN = {
  dismiss: ['Dismiss', 'close'],
  claim: ['Claim', 'claim', { person: true }],
  release: ['Release', 'release', { force: true }],
  unblock: ['Unblock', 'update', { status: 'pending' }],
  undefer: ['Stop deferring', 'defer', { until: 'now' }],
  complete: ['Mark done', 'update', { status: 'completed' }],
  redrive: ['Retry', 'redrive'],
  reopen: ['Reopen', 'reopen'],
  resume: ['Resume', 'resume'],
  pause: ['Pause', 'pause'],
  defer: ['Defer until tomorrow', 'defer', { until: 'in 1 day' }],
  block: ['Mark blocked', 'update', { status: 'blocked' }],
  cancel: ['Cancel task', 'cancel'],
  unarchive: ['Restore', 'unarchive'],
};
/** The stages in which a press would undo somebody's work or decision. */
const TAKEN = new Set(['running', 'review', 'landing', 'done', 'cancelled']);

export const actionButton = (action, { id: node, stage }, attributes) =>
  button('', 'takeAction', PLAIN[action][0], { action, node, seen: stage, needs: need(action, node) }, attributes);

/** Where an item stands, and why if it waits. */
export function standing({ title, stage, status, why }) {
  const name = STAGES[stage]?.[0] ?? sentence(status ?? 'restored');
  return `${title}: ${name}${why && ['waiting', 'paused'].includes(stage) ? `, since it ${why}` : ''}`;
}

/** Return the task, unless it has been taken or ended since the page showed it in the stage `seen`. */
export async function untaken(node, seen) {
  const task = await call('show', { node });
  if (TAKEN.has(task.stage) && task.stage !== seen) throw new Error(`The task’s stage is “${task.stage}” by now, so nothing was changed`);
  return task;
}

/** Take an action, and report the stage that results. Returns null if it has failed. */
export function take(action, node, undo) {
  const [, operation, args] = PLAIN[action];
  const notice = action === 'dismiss' ? 'Dismissed' : async () => standing(await call('show', { node }));
  return perform(operation, { ...args, node }, notice, undo);
}

export const actions = {
  async takeAction({ dataset: { action, node, seen } }) {
    await untaken(node, seen);
    return take(action, node);
  },
};
