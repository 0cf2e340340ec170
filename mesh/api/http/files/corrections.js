// Correcting a task: a message to its agent, or the revert of what it has landed.

import { button, h } from './dom.js';
import { sendText } from './drafts.js';
import { sentence, time } from './format.js';
import { excerpt } from './markdown.js';
import { tag } from './outcomes.js';
import { composer, stageIcon, taskLink } from './parts.js';
import { need } from './rights.js';
import { perform, refresh, toTask } from './router.js';

const SHOWN_MAX = 3;
/** Whether the agent has a correction: the words, and their tone. */
const STATES = {
  seen: ['seen', 'good'],
  pending: ['not seen yet', 'warn'],
  left_out: ['left out: untrusted', 'bad'],
  missed: ['missed', 'bad'],
  late: ['too late', 'plain'],
};
/** By stage: the heading, and the button for `now`. */
const BOXES = { running: ['Tell its agent', 'Interrupt and send'], landing: ['Correct it before it lands', 'Take back and send'] };
/** What the node has answered to this page's latest message and revert. */
let told;
let reverted;

export const correctionTag = ({ state }) => tag(...(STATES[state] ?? [state, 'plain']));

export function messageBox({ id: node, stage, corrections, actions: allowed }) {
  const outlook = told?.node === node && corrections.findLast(({ kind }) => kind === 'message')?.state !== 'seen'
    && h('p.meta', { role: 'status' }, `→ ${sentence(told.outlook)}`);
  if (!allowed.includes('tell')) return outlook && stage !== 'done' && h('section.callout', { 'data-key': 'told', 'data-tone': 'plain' }, outlook);
  const [title, now] = BOXES[stage];
  return h('section.callout.tell', { 'data-key': 'tell', 'data-tone': 'plain' },
    h('h3', {}, title),
    corrections.length > 0 && h('ul.corrections', { 'data-key': 'corrections' }, corrections.slice(-SHOWN_MAX).map((one) => h('li', {},
      h('span.summary', {}, one.text ? excerpt(one.text) : `Edited ${one.fields.join(', ').replaceAll('_', ' ')}`), time(one.at), correctionTag(one)))),
    outlook,
    composer('tell', node, 'What should it do differently?', [button('', 'tellNow', now, { needs: need('interrupt', node) }), h('button.primary', { 'data-needs': need('tell', node) }, 'Send')], { node }));
}

async function tell(form, now) {
  const { node } = form.dataset;
  const sent = await sendText(form, (text) => perform('tell', { to: node, text, now }, 'Message sent'));
  if (!sent) return;
  // The command line's hints name its option.
  told = { node, outlook: sent.outlook.replace(/; --now .*/, '') };
  refresh();
}

/** The form that takes a landed change back, or what came of it. */
export function revertBox({ id: node, landing, stage }) {
  if (reverted?.node === node && stage === 'waiting') {
    const { revert, dependants } = reverted;
    return h('section.callout', { 'data-key': 'reverted', 'data-tone': 'warn', role: 'status' },
      h('h3', {}, 'Being reverted'),
      h('p', {}, 'It runs again after ', h('a.link', { href: toTask(revert.id) }, revert.title), ' has landed, unless you cancel it.'),
      dependants.length > 0 && [h('p.meta', {}, 'These tasks built on it, and may need a revert too:'),
        h('ul.related', {}, dependants.map((other) => h('li', {}, stageIcon(other.stage), taskLink(other))))]);
  }
  return landing && landing.status !== 'no_changes' && h('details.revert', { 'data-key': 'revert', 'data-needs': need('revert', node) },
    h('summary', {}, 'Revert this change'),
    h('p.meta', {}, `A revert goes through the queue of ${landing.branch}. The task then runs again, with your reason.`),
    composer('revert', node, 'What is wrong with it?', h('button.primary', {}, 'Revert'), { node }));
}

export const actions = {
  tell: (form) => tell(form, false),
  tellNow: ({ form }) => form.reportValidity() && tell(form, true),
  async revert(form) {
    const { node } = form.dataset;
    const reopened = await sendText(form, (reason) => perform('reopen', { node, revert: true, reason }, 'Revert queued'));
    if (!reopened) return;
    reverted = { node, ...reopened };
    refresh();
  },
};
