// A person's actions on a task (answer, approve, reject, retry, pause), in the inbox or on the task.

import { write } from './api.js';
import { button, closeMenu, h, openConfirmation } from './dom.js';
import { sendText } from './drafts.js';
import { sentence } from './format.js';
import { clearNotes, withNotes } from './notes.js';
import { composer } from './parts.js';
import { need } from './rights.js';
import { perform } from './router.js';

/** The approvals after which an agent runs. */
const WORK_AHEAD = new Set(['breakdown', 'follow_up', 'files']);

export const questionText = (text) => h('p.text.question', {}, text);

/** The word with which a question was answered. A `repeat` is stored as a yes. */
export const answerText = ({ repeat, answer: { text } }) => (repeat && text === 'yes' ? 'repeat' : text);

/** A form that answers one `question` of a task, or without one all that are open. */
export function answerForm(node, { id: question, confirmation, repeat, deadline, approvers, moved } = {}) {
  const due = deadline && h('span.meta.due', {}, `Open until ${new Date(deadline).toLocaleString([], { dateStyle: 'medium', timeStyle: 'short' })}`);
  if (!confirmation && !repeat) return composer('answer', [node, question].filter(Boolean).join(' '), 'Your answer', [due, h('button.primary', { 'data-needs': need('answer', node, question) }, 'Answer')], { node, ...(question && { question }) });
  const word = repeat ? 'repeat' : 'yes';
  return h('div.actions', { 'data-key': `confirm ${question}` },
    button(repeat ? '' : '.primary', 'confirm', sentence(word), { node, question, word, needs: need('consent', node, question) }),
    button('', 'confirm', 'No', { node, question, word: 'no', needs: need('answer', node, question) }), due,
    (confirmation || approvers) && h('span.meta.due', {}, whoMaySay(word, approvers, moved)));
}

function whoMaySay(word, approvers, moved) {
  if (!approvers) return `Any member with the permission WRITE or APPROVE may say ${word}`;
  const places = moved ? ' both where the task was created and where it is now' : '';
  return `Only a member with the permission APPROVE${places} may say ${word}: ${approvers.join(', ') || 'none has it here'}`;
}

export const actions = {
  answer(form) {
    const { node, question } = form.dataset;
    return sendText(form, (text) => perform('answer', { node, question, text }, 'Answer sent'));
  },
  confirm: ({ dataset: { node, question, word } }) => perform('answer', { node, question, text: word }, `You said ${word}`),
  // The commit on the screen is sent along, so that a newer commit is not approved unseen.
  async approve({ dataset: { node, commit, about }, form }) {
    if (document.querySelector('[data-submit="saveSubtask"]')) throw new Error('Save or cancel your edit of the plan first');
    const text = withNotes(node, form?.text?.value);
    const isAhead = WORK_AHEAD.has(about);
    // First, so that no agent starts without it.
    const sendNote = () => (isAhead ? write('tell', { to: node, text }) : write('comment', { node, text }));
    if (text) await (form ? sendText(form, sendNote) : sendNote());
    clearNotes(node);
    const fate = isAhead ? 'Your note goes to the agents' : 'Your note is a comment, on which no agent acts; reopen the task to have it changed';
    await perform('review', { node, commit, approve: true, person: true }, text ? `Approved. ${fate}` : 'Approved');
  },
  async reject(form) {
    const { node, commit } = form.dataset;
    const send = (text) => perform('review', { node, commit, reject: withNotes(node, text), person: true }, 'Changes requested');
    if (await sendText(form, send)) clearNotes(node);
  },
  askToRetry: (anchor) => openConfirmation(anchor, 'Retry all of these failed tasks?',
    'What their failed runs have done may be done again.', 'retry', 'Retry them', { node: anchor.dataset.node, batch: anchor.dataset.batch }),
  retry({ dataset: { node, batch } }) {
    closeMenu();
    return perform('redrive', { node, batch }, 'Queued for another attempt');
  },
  pause: ({ dataset: { node } }) => perform('pause', { node }, 'Paused; running tasks will finish'),
  resume: ({ dataset: { node } }) => perform('resume', { node }, 'Resumed'),
};
