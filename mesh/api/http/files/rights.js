// A caller sees only the controls that they may use. The node checks every request all the same.

import { call } from './api.js';

const ANSWER = ['COMMENT WRITE'];
const REVIEW = ['APPROVE CLAIM', 'PLAN WRITE'];
const WRITE = ['WRITE'];
/** For each action that writes: the sets of permissions, of which the caller needs one. */
const NEEDS = {
  acknowledge: WRITE,
  addChild: ['CREATE'],
  answer: ANSWER,
  approve: REVIEW,
  archive: ['ARCHIVE'],
  askToRetry: WRITE,
  askToStop: WRITE,
  attach: ['CREATE'],
  bulkMenu: WRITE,
  cancel: WRITE,
  claim: ['CLAIM'],
  comment: ['COMMENT'],
  confirm: [...ANSWER, 'COMMENT APPROVE'],
  dismissStub: ['WRITE CLAIM'],
  edit: WRITE,
  editSubtask: ['PLAN WRITE'],
  labelMenu: WRITE,
  markRead: WRITE,
  moveMenu: ['WRITE', 'CLAIM'],
  new: ['CREATE'],
  openBudget: ['PLAN'],
  pause: WRITE,
  priorityMenu: WRITE,
  reject: REVIEW,
  resolveConflict: WRITE,
  restore: WRITE,
  resume: WRITE,
  retry: WRITE,
  revert: WRITE,
  select: WRITE,
  selectGroup: WRITE,
  sendNotes: ['CREATE'],
  setStatus: WRITE,
  startReply: ['CREATE'],
  tell: ['CREATE'],
  waive: WRITE,
};
/** The most items that one request asks about. */
const ITEMS_MAX = 500;
/** How long the rights are cached. Grants seldom change. */
const KEPT_MS = 10_000;

let rights = { root: [], anywhere: [], items: {} };
let readAt = -Infinity;
const asked = new Set();
let onNews;

/** Read the caller's rights, unless they are recent. */
export async function loadRights() {
  if (performance.now() - readAt < KEPT_MS) return;
  rights = await call('page_rights', { items: [...asked].slice(-ITEMS_MAX) });
  readAt = performance.now();
}

const covers = (held, sets) => sets.some((set) => set.split(' ').every((name) => held.includes(name)));

/** Whether the caller has one of the `sets` of permissions on an item; without an item, anywhere. */
function has(sets, item) {
  if (covers(rights.root, sets)) return true;
  if (item === '/' || !covers(rights.anywhere, sets)) return false;
  if (!item) return true;
  // Only a member that is confined to subtrees gets here.
  if (!asked.has(item)) {
    asked.add(item);
    if (asked.size > ITEMS_MAX) asked.delete(asked.values().next().value);
    readAt = -Infinity;
    queueMicrotask(onNews);
  }
  return covers(rights.items[item] ?? [], sets);
}

export const may = (action, item) => has(NEEDS[action], item);

/** The permissions for a yes to a confirmation with `approvers`; null for the usual ones. */
export const needsOfYes = (approvers) => (approvers ? 'COMMENT APPROVE' : null);

export const mayAnswer = (question) => may(question.confirmation || question.repeat ? 'confirm' : 'answer', question.task.id);

/** Mark the controls that the caller may not use. `data-needs` replaces the permissions of the action. */
export function restrict() {
  for (const element of document.querySelectorAll('[data-act], [data-submit], [data-change]')) {
    const { act, submit, change, node, needs } = element.dataset;
    const sets = needs ? [needs] : NEEDS[act ?? submit ?? change];
    if (!sets) continue;
    const item = node ?? element.closest('[data-task]')?.dataset.task ?? element.closest('#sheet')?.dataset.item;
    (element.closest('label.upload') ?? element).toggleAttribute('data-denied', !has(sets, item));
  }
  for (const card of document.querySelectorAll('.card[data-task]')) card.draggable = may('moveMenu', card.dataset.task);
}

/** Keep the page's controls in line with the caller's rights; `refresh` draws the page again. */
export function followRights(refresh) {
  onNews = refresh;
  new MutationObserver(restrict).observe(document.body, { childList: true, subtree: true });
}
