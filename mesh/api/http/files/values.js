// The values that programs pass through a task: its input, its steps and its result.

import { call } from './api.js';
import { draw, h, island } from './dom.js';
import { duration, time } from './format.js';
import { asWritten, markdown } from './markdown.js';

/** A value may have megabytes. */
const CHARACTERS_MAX = 20_000;

function isJson(text) {
  try {
    return typeof JSON.parse(text) === 'object';
  } catch {
    return false;
  }
}

/** JSON is shown as it is stored, since parsing would round its large numbers. */
export const json = (text) => [
  h('pre.output.value', { tabindex: '0' }, text.slice(0, CHARACTERS_MAX)),
  text.length > CHARACTERS_MAX && h('p.meta', {}, `The first ${CHARACTERS_MAX.toLocaleString()} of ${text.length.toLocaleString()} characters`),
];

/** Only a coding agent writes its result as Markdown. */
export function resultText({ attempts = [] }, text) {
  if (isJson(text)) return json(text);
  return attempts.some(({ agent }) => agent) ? markdown(text) : asWritten(text);
}

export const inputSection = (task) => task.has_input && h('div.description', { 'data-key': 'input' },
  h('h3', {}, 'Input'),
  island('div', `input ${(task.part ?? task).id}`, async (element) => draw(element, json(await call('values_input', { node: (task.part ?? task).id }) ?? ''))));

export const stepSection = ({ steps, step_count: count }) => steps?.length > 0 && h('div.description', { 'data-key': 'steps' },
  h('h3', {}, count > steps.length ? `The last ${steps.length} of ${count.toLocaleString()} steps` : 'Steps'),
  h('ol.steps', { tabindex: '0', 'aria-label': 'Steps' }, steps.map(({ name, at, seconds, result_preview: result }) => h('li', {},
    h('p.line', {}, h('b', {}, name), h('span.meta', {}, seconds < 60 ? `${seconds.toFixed(1)} s` : duration(seconds), ' · ', time(at))),
    h('code', {}, result)))));

export const stepErrorSection = ({ step_errors: errors }) => errors?.length > 0 && h('div.description', { 'data-key': 'step-errors' },
  h('h3', {}, 'Stored errors of steps, which later runs get again'),
  h('ol.steps', { tabindex: '0', 'aria-label': 'Stored errors of steps' }, errors.map(({ name, at, error }) => h('li', {},
    h('p.line', {}, h('b', {}, name), h('span.meta', {}, time(at))),
    h('code', {}, error)))));

export const discardedStepSection = ({ discarded_steps: steps }) => steps?.length > 0 && h('div.description', { 'data-key': 'discarded-steps' },
  h('h3', {}, 'Discarded steps, which have run, but whose results the task does not use'),
  h('ol.steps', { tabindex: '0', 'aria-label': 'Discarded steps' }, steps.map(({ name, machine, at }) => h('li', {},
    h('p.line', {}, h('b', {}, name), h('span.meta', {}, `on ${machine}`, ' · ', time(at)))))));

export const unreadSection = ({ unread_messages: messages, unread_count: count }) => messages?.length > 0 && h('div.description', { 'data-key': 'unread' },
  h('h3', {}, count > messages.length ? `The oldest ${messages.length} of ${count.toLocaleString()} unread messages` : 'Unread messages'),
  h('ol.steps', { tabindex: '0', 'aria-label': 'Unread messages' }, messages.map(({ at, value_preview: value }) => h('li', {},
    h('p.line', {}, h('span.meta', {}, time(at))),
    h('code', {}, value)))));
