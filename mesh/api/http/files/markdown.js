// Markdown, parsed by markdown-it. Its tokens become elements directly, so no HTML is ever parsed.

import { h, island } from './dom.js';
import { highlighter } from './highlight.js';
import MarkdownIt from './vendor/markdown-it.js';
import { visible } from './visible.js';

const parser = new MarkdownIt({ html: false, linkify: true, breaks: true });
// File names such as setup.py look like domains.
parser.linkify.set({ fuzzyLink: false });

/** Longer text is shown as it is. */
const CHARACTERS_MAX = 200_000;
const EXCERPT_CHARACTERS = 400;
const SAFE_LINK = /^(https?|mailto):/i;
const CHECKBOX = /^\[([ xX])\] /;

export const markdown = (text) => island('div.markdown', text, (element) => {
  if (text.length > CHARACTERS_MAX) element.append(h('pre', {}, text));
  else append(element, parser.parse(text, {}));
});

/** Text that was not written as Markdown, which would turn `2*15*10` into 21510. */
export const asWritten = (text) => h('p.text', {}, text);

/** The beginning of a text, for a line in a list. */
export const excerpt = (text) => text.slice(0, EXCERPT_CHARACTERS);

/** Text that may be a program's output: a traceback keeps its lines and scrolls. */
export const output = (text) => (text.trim().includes('\n') ? h('pre.output', { tabindex: '0' }, text.trimEnd()) : asWritten(text));

function append(root, tokens) {
  const stack = [root];
  for (const token of tokens.filter(({ hidden }) => !hidden)) {
    if (token.nesting > 0) stack.push(stack.at(-1).appendChild(container(token)));
    else if (token.nesting < 0) stack.pop();
    else if (token.type === 'inline') append(stack.at(-1), token.children);
    else stack.at(-1).append(shown(leaf(token, stack.at(-1))));
  }
}

function container(token) {
  if (token.tag === 'a') return link(token.attrGet('href'));
  // The page's own headings take the first three levels.
  if (/^h\d$/.test(token.tag)) return h(`h${Math.min(6, Number(token.tag[1]) + 3)}`);
  return h(token.tag, { start: token.attrGet('start'), tabindex: token.tag === 'table' && '0' });
}

const link = (href, ...text) => (SAFE_LINK.test(href)
  ? h('a', { href, target: '_blank', rel: 'noopener noreferrer' }, text) : h('span', {}, text));

const shown = (content) => (typeof content === 'string' ? visible(content) : content);

function leaf(token, parent) {
  switch (token.type) {
    case 'code_inline': return h('code', {}, token.content);
    case 'fence':
    case 'code_block': return codeBlock(token);
    case 'softbreak':
    case 'hardbreak': return h('br');
    case 'hr': return h('hr');
    // Loading an image would tell its host that, and when, the task was read.
    case 'image': return link(token.attrGet('src'), `[image: ${token.content}]`);
    default: return parent.matches('li:empty')
      ? token.content.replace(CHECKBOX, (_, mark) => (mark === ' ' ? '☐ ' : '☑ ')) : token.content;
  }
}

function codeBlock({ content, info }) {
  const code = h('code', {}, content);
  const [language] = info.trim().toLowerCase().split(/\s/);
  if (language) highlighter(language).then((highlight) => code.replaceChildren(...highlight(visible(content))), () => {});
  return h('pre', { tabindex: '0' }, code);
}
