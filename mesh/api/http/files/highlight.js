// Syntax highlighting with Prism. Only its tokenizer is used, so no HTML is produced.

import { h } from './dom.js';

/** Longer code stays plain, because some of the tokenizer's patterns take quadratic time. */
const LINE_CHARACTERS_MAX = 500;
const CHARACTERS_MAX = 20_000;
const ALIASES = { rs: 'rust', h: 'c', cc: 'cpp', hpp: 'cpp', mjs: 'js', jsx: 'js', tsx: 'ts', console: 'sh' };

let loading;

/** Return a function that turns code into nodes. `language` may be a file extension. */
export async function highlighter(language) {
  loading ??= (() => {
    window.Prism = { manual: true, disableWorkerMessageHandler: true };
    return import('./vendor/prism.js');
  })();
  await loading;
  const { languages, tokenize } = window.Prism;
  const grammar = languages[ALIASES[language] ?? language];
  const fits = (code) => code.length <= CHARACTERS_MAX && code.split('\n').every((line) => line.length <= LINE_CHARACTERS_MAX);
  return (code) => (typeof grammar === 'object' && fits(code) ? nodes(tokenize(code, grammar)) : [code]);
}

const nodes = (tokens) => [tokens].flat().map((token) =>
  (typeof token === 'string' ? token : h('span', { class: `token-${token.type}` }, nodes(token.content))));
