// A person's actions on a task (answer, approve, reject, retry, pause), in the inbox or on the task.

import { h } from './dom.js';
import { composer } from './parts.js';
import { perform } from './router.js';

export const answerForm = (node) => composer('answer', node, 'Your answer', h('button.primary', {}, 'Answer'), { node });

export const actions = {
  async answer({ dataset: { node }, text }) {
    if (await perform('answer', { node, text: text.value }, 'Answer sent')) text.value = '';
  },
  // The commit on the screen is sent along, so that a newer commit is not approved unseen.
  approve: ({ dataset: { node, commit } }) => perform('review', { node, commit, approve: true, person: true }, 'Approved'),
  async reject({ dataset: { node, commit }, text }) {
    if (await perform('review', { node, commit, reject: text.value, person: true }, 'Changes requested')) text.value = '';
  },
  retry: ({ dataset: { node } }) => perform('redrive', { node }, 'Queued for another attempt'),
  pause: ({ dataset: { node } }) => perform('pause', { node }, 'Paused; running tasks will finish'),
  resume: ({ dataset: { node } }) => perform('resume', { node }, 'Resumed'),
};
