// A person's actions on a task (answer, approve, reject, retry, pause), in the inbox or on the task.

import { call } from './api.js';
import { h } from './dom.js';
import { clearNotes, withNotes } from './notes.js';
import { composer } from './parts.js';
import { perform } from './router.js';

/** The approvals after which an agent runs. */
const WORK_AHEAD = new Set(['breakdown', 'follow_up', 'files']);

export const answerForm = (node) => composer('answer', node, 'Your answer', h('button.primary', {}, 'Answer'), { node });

export const actions = {
  async answer({ dataset: { node }, text }) {
    if (await perform('answer', { node, text: text.value }, 'Answer sent')) text.value = '';
  },
  // The commit on the screen is sent along, so that a newer commit is not approved unseen.
  async approve({ dataset: { node, commit, about }, form }) {
    if (document.querySelector('[data-submit="saveSubtask"]')) throw new Error('Save or cancel your edit of the plan first');
    const text = withNotes(node, form?.text?.value);
    const isAhead = WORK_AHEAD.has(about);
    // First, so that no agent starts without it.
    if (text) await (isAhead ? call('tell', { to: node, text }) : call('comment', { node, text }));
    form?.reset();
    clearNotes(node);
    const fate = isAhead ? 'Your note goes to the agents' : 'Your note is a comment, on which no agent acts; reopen the task to have it changed';
    await perform('review', { node, commit, approve: true, person: true }, text ? `Approved. ${fate}` : 'Approved');
  },
  async reject({ dataset: { node, commit }, text }) {
    if (!await perform('review', { node, commit, reject: withNotes(node, text.value), person: true }, 'Changes requested')) return;
    text.value = '';
    clearNotes(node);
  },
  retry: ({ dataset: { node } }) => perform('redrive', { node }, 'Queued for another attempt'),
  pause: ({ dataset: { node } }) => perform('pause', { node }, 'Paused; running tasks will finish'),
  resume: ({ dataset: { node } }) => perform('resume', { node }, 'Resumed'),
};
