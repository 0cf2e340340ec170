// How a task landed, what is unusual about it, and why it waits.

import { h } from './dom.js';
import { sentence, time } from './format.js';
import { asWritten, markdown } from './markdown.js';
import { external, pullBadge, pullText, stateIcon } from './pulls.js';

/** The short name and the tone of each landing status. */
const LANDINGS = {
  checked: ['checked', 'good'],
  changed_tests: ['checked with changed tests', 'warn'],
  changed_checks: ['checked with a changed check', 'warn'],
  unchecked: ['without a check', 'warn'],
  no_changes: ['no changes', 'plain'],
  found: ['found unchecked', 'warn'],
  no_receipt: ['no receipt', 'plain'],
  merged: ['merged on the forge', 'plain'],
};
const FLAG_TONES = { despite_cancellation: 'bad', despite_rejection: 'bad', despite_reopening: 'bad', check_failed: 'bad', old_check_failed: 'bad' };

const DECIDED_IN_REVIEW = new Set(['review', 'held', 'follow_up', 'files', 'not_met']);

/** Whether a cause needs a person, other than for a review, which has a list of its own. */
export const isObstacle = ({ code, needs_person: needsPerson }) => needsPerson && !DECIDED_IN_REVIEW.has(code);

const VERDICT_TONES = { met: 'good', not_met: 'bad', not_judged: 'plain' };

export const tag = (text, tone, title) => h('span.tag', { 'data-tone': tone, title }, text);

export function landingTag({ status, summary, receipt }) {
  const hasChangedTests = status === 'checked' && receipt?.old_tests?.outcome === 'failed';
  const hasChangedCheck = status === 'checked' && receipt?.old_check?.outcome === 'failed';
  const kind = (hasChangedCheck && 'changed_checks') || (hasChangedTests && 'changed_tests') || status;
  return tag(...(LANDINGS[kind] ?? [status, 'plain']), sentence(summary));
}

export const verdictTag = ({ verdict, summary }) => tag(verdict.replace('_', ' '), VERDICT_TONES[verdict], sentence(summary));

const CRITERION_STATES = {
  true: ['Met', 'good', 'M3.5 8.5l3 3 6-7'],
  false: ['Not met', 'bad', 'M4 4l8 8M12 4l-8 8'],
  null: ['No verdict', 'plain', 'M4.5 8h7'],
};

/** A goal's criteria with their verdicts, and the heading of the evidence that follows. */
export const criteriaList = ({ criteria, evidence }) => criteria.length > 0 && [
  h('ul.criteria', { 'aria-label': 'Criteria' },
    criteria.map(({ text, is_met: isMet }) => h('li', {}, stateIcon(CRITERION_STATES[isMet]), markdown(text)))),
  evidence && h('p.meta', {}, 'Evidence'),
];

/** Whether a goal is met, with the evidence. */
export const judgement = ({ verdict, summary, by, at, commit, evidence, criteria }) => h('section.callout', { 'data-key': 'judgement', 'data-tone': VERDICT_TONES[verdict] },
  h('h3', {}, `Goal ${summary}`, commit && h('code.meta', {}, commit.slice(0, 10))),
  by ? h('p.meta', {}, `${by}, `, time(at)) : h('p.meta', {}, 'Nobody has checked its present result against its criteria.'),
  criteriaList({ criteria, evidence }),
  evidence && asWritten(evidence));

/** Counts by landing status, as text. */
export const landingCounts = ({ landings: { checked = 0, ...others }, changed_tests: tests, changed_checks: checks }) => Object
  .entries({ checked: checked - tests - checks, changed_tests: tests, changed_checks: checks, ...others })
  .filter(([, number]) => number > 0)
  .map(([status, number]) => `${number.toLocaleString()} ${LANDINGS[status]?.[0] ?? status}`).join(', ');

export const flagList = (flags = []) => flags.length > 0 && h('ul.flags', {},
  flags.map(({ code, message }) => h('li', { 'data-tone': FLAG_TONES[code] ?? 'warn' }, sentence(message))));

export const pullRequest = (pull) => h('p', {}, 'Pull request', pullBadge(pull), h('span.meta', {}, pullText(pull)));

/** The reason of a wait and its next step. A server's refusal may have several lines. */
export const waitText = ({ message, hint }) => [
  h('p.wait', {}, message),
  hint && h('p.meta', {}, '→ ', /^https?:\/\/\S+$/.test(hint) ? external(hint, hint) : hint),
];

/** The landing of a task with its receipt, and its flags. */
export function outcome({ landing, flags, wait, pull_request: recorded }) {
  // It is then shown with that wait.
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
