// How a task landed, what is unusual about it, and why it waits.

import { h } from './dom.js';
import { sentence, time } from './format.js';

/** The short name and the tone of each landing status. */
const LANDINGS = {
  checked: ['checked', 'good'],
  unchecked: ['without a check', 'warn'],
  no_changes: ['no changes', 'plain'],
  found: ['found unchecked', 'warn'],
  no_receipt: ['no receipt', 'plain'],
  merged: ['merged on the forge', 'plain'],
};
const FLAG_TONES = { despite_cancellation: 'bad', check_failed: 'bad' };

/** Whether a cause needs a person, other than for a review, which has a list of its own. */
export const isObstacle = ({ code, needs_person: needsPerson }) => needsPerson && code !== 'review' && code !== 'held';

export const tag = (text, tone, title) => h('span.tag', { 'data-tone': tone, title }, text);

export const landingTag = ({ status, summary }) => tag(...(LANDINGS[status] ?? [status, 'plain']), sentence(summary));

/** Counts by landing status, as text. */
export const landingCounts = (landings) => Object.entries(landings)
  .map(([status, number]) => `${number.toLocaleString()} ${LANDINGS[status]?.[0] ?? status}`).join(', ');

export const flagList = (flags = []) => flags.length > 0 && h('ul.flags', {},
  flags.map(({ code, message }) => h('li', { 'data-tone': FLAG_TONES[code] ?? 'warn' }, sentence(message))));

const external = (href, text) => h('a.link', { href, target: '_blank', rel: 'noopener noreferrer' }, text);

/** A link to a pull request, and its state. The node passes on only web addresses. */
const pullRequest = ({ number, url, state, ci, review }) => h('p.meta', {},
  external(url, `Pull request #${number}`), ` · ${state} · CI: ${ci} · review: ${review.replaceAll('_', ' ')}`);

/** The reason of a wait and its next step. A server's refusal may have several lines. */
export const waitText = ({ message, hint }) => [
  h('p.wait', {}, message),
  hint && h('p.meta', {}, '→ ', /^https?:\/\/\S+$/.test(hint) ? external(hint, hint) : hint),
];

/** The landing of a task with its receipt, and its flags. */
export function outcome({ landing, flags, wait, pull_request: recorded }) {
  // Such a wait has the link and the state already.
  const pull = wait?.code === 'pull_request' ? null : recorded;
  if (!landing && !flags?.length && !pull) return null;
  const receipt = landing?.receipt;
  const tone = flags.some(({ code }) => code in FLAG_TONES) ? 'bad' : flags.length ? 'warn' : LANDINGS[landing?.status]?.[1];
  return h('section.callout', { 'data-key': 'outcome', 'data-tone': tone },
    landing && h('h3', {}, sentence(landing.summary), landing.status !== 'no_changes' && h('code.meta', {}, landing.commit.slice(0, 10))),
    pull && pullRequest(pull),
    receipt && h('p.meta', {},
      receipt.command && [h('code', {}, receipt.command), ` ${receipt.outcome} · `], `${receipt.by}, `, time(receipt.at),
      receipt.approvals.map(({ kind, by }) => ` · ${kind} by ${by}`)),
    flagList(flags));
}
