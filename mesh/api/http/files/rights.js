// A caller sees only the controls that they may use. The node says which those are.
//
// A control names what it needs in `data-needs`: an action, and perhaps its item and a part of that.

import { call } from './api.js';
import { background } from './router.js';

export const need = (...words) => words.filter(Boolean).join(' ');

/** For each need, `is_allowed` and the `reason` why not. */
export const verdicts = async (needs) => (needs.length > 0 ? call('page_rights', { actions: needs }) : []);

/** A question's controls stay once they are shown: they give its row its height after the answer. */
const holdsItsRow = (control) => control.closest('.answering') && document.querySelector(`.answering [data-needs="${CSS.escape(control.dataset.needs)}"]`);

/** Return `content` without the controls that the caller may not use. The view of a `task` has its actions already. */
export async function restrict(content, task) {
  const tree = document.createElement('div');
  tree.append(...[content].flat(Infinity).filter(Boolean));
  const controls = [...tree.querySelectorAll('[data-needs]')];
  const allowed = new Set(task?.actions.map((action) => need(action, task.id)));
  const open = [...new Set(controls.map(({ dataset }) => dataset.needs))].filter((one) => !allowed.has(one));
  for (const [index, verdict] of (await verdicts(open)).entries()) if (verdict.is_allowed) allowed.add(open[index]);
  for (const control of controls.filter((one) => !allowed.has(one.dataset.needs) && !holdsItsRow(one))) {
    const { form } = control;
    control.remove();
    if (form && !form.querySelector('button')) form.remove();
  }
  for (const card of tree.querySelectorAll('.card')) card.draggable = Boolean(card.querySelector('[data-needs]'));
  return [...tree.childNodes];
}

const lastAllowed = new Map();

/** The set of those `needs` that were allowed when the background query `name` last returned. */
export function allowedAmong(name, needs) {
  const found = needs.length > 0 ? background(name, 'page_rights', { actions: needs }) : [];
  if (found) lastAllowed.set(name, new Set(needs.filter((_, index) => found[index].is_allowed)));
  return lastAllowed.get(name) ?? new Set();
}
