// Text with conflicting concurrent edits: both versions side by side, and the choice between them.

import { call } from './api.js';
import { button, h, notify } from './dom.js';
import { markdown } from './markdown.js';
import { need } from './rights.js';
import { background, perform, written } from './router.js';

/** The fields whose concurrent edits are merged. */
export const MERGED_FIELDS = ['description', 'acceptance_criteria', 'design', 'notes', 'body'];
const MARKER = '<<<<<<< concurrent edit';
const CONFLICT = /^<{7} concurrent edit\n([^]*?)^={7}\n([^]*?)^>{7} concurrent edit(?:\n|$)/gm;
const LISTED_MAX = 50;

/** The items whose description has conflicts. The search spares the node from reading every item. */
export const conflicted = (under) =>
  background('conflicts', 'search', { under, text: MARKER, where: `description ~ "${MARKER}"`, fields: 'title', limit: LISTED_MAX }) ?? [];

/** A field as Markdown, or with its conflicts if it has any. */
export function mergedText(node, field, text) {
  const parts = text.split(CONFLICT);
  if (parts.length === 1) return markdown(text);
  return h('div.stack', {}, parts.map((part, index) => {
    if (index % 3 === 0) return part.trim() && markdown(part);
    const keep = (label, choice) => button('', 'resolveConflict', label, { node, field, first: part, second: parts[index + 1], choice, needs: need('edit', node) });
    return index % 3 === 1 && h('section.callout.conflict', { 'data-tone': 'warn' },
      h('h3', {}, 'Conflicting edits'),
      h('div.sides', {}, [part, parts[index + 1]].map((side) => h('pre.output', { tabindex: '0' }, side || '(deleted)'))),
      h('div.actions', {}, keep('Keep the left', 'first'), keep('Keep the right', 'second'), keep('Keep both', 'both')));
  }));
}

export const actions = {
  /** Resolve the conflict in the text as it is now, so that newer edits elsewhere in it are kept. */
  async resolveConflict({ dataset: { node, field, first, second, choice } }) {
    const current = (await call('show', { node })).fields[field] ?? '';
    const kept = { first, second, both: first + second }[choice];
    const text = current.replace(CONFLICT, (match, left, right) => (left === first && right === second ? kept : match));
    if (text === current) {
      notify('That conflict is already resolved');
      return written();
    }
    return perform('update', { node, set: [[field, text || null]], seen: [[field, current]] }, 'Conflict resolved');
  },
};
