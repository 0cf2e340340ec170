// Text for times, amounts and names.

import { h } from './dom.js';

/** A duration in its largest unit. */
export function duration(seconds) {
  if (seconds < 60) return `${Math.floor(seconds)} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  return seconds < 86400 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86400)} d`;
}

export const ago = (seconds) => (seconds < 10 ? 'just now' : `${duration(seconds)} ago`);

const age = (at) => ago((Date.now() - new Date(at)) / 1000);

export const time = (at) => h('time', { datetime: at, title: new Date(at).toLocaleString() }, age(at));

setInterval(() => {
  for (const element of document.querySelectorAll('time')) {
    const text = age(element.dateTime);
    if (element.textContent !== text) element.textContent = text;
  }
}, 1000);

export const plural = (count, noun) => `${count.toLocaleString()} ${noun}${count === 1 ? '' : 's'}`;

export const money = (usd) => `$${usd.toLocaleString('en', { minimumFractionDigits: 2, maximumFractionDigits: usd && usd < 0.01 ? 4 : 2 })}`;

/** The cost of some runs, with the estimates for tokens without one; null if it is unknown. */
export function costOf({ cost_usd: reported, estimated_cost_usd: usd = reported }) {
  return usd == null ? null : `${usd === reported ? '' : '~'}${money(usd)}`;
}

export const compact = (count) => count.toLocaleString('en', { notation: 'compact', maximumFractionDigits: 1 });

export function bytes(size) {
  const power = Math.min(3, Math.floor(Math.log2(size || 1) / 10));
  return `${(size / 1024 ** power).toFixed(power && 1)} ${['B', 'KiB', 'MiB', 'GiB'][power]}`;
}

export const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** Any field value as text. */
export const plain = (value) => (typeof value === 'string' ? value
  : Array.isArray(value) ? value.map(plain).join(', ') : JSON.stringify(value));

/** The last line of a failure, which in a traceback is the error itself. */
export const lastLine = (text) => text.trim().split('\n').at(-1).replace(/^- /, '');
