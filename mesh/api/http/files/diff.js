// A task's change: the result of its check, and the patch file by file.

import { call } from './api.js';
import { describe, h, island, sleep } from './dom.js';
import { plural } from './format.js';
import { highlighter } from './highlight.js';
import { stripEscapes } from './log.js';
import { annotator, needOfNotes } from './notes.js';
import { stageIcon } from './parts.js';
import { verdicts } from './rights.js';

/** Lines that are rendered before the browser gets a turn. */
const BLOCK_LINES = 100;
/** Files start collapsed once this many lines are shown. */
const EXPANDED_LINES_MAX = 2000;
const RETRY_MS = 3000;
const HUNK = /^@@ -(\d+)(?:,\d+)? \+(\d+)/;
const MOVED = /^(rename|copy) (from|to) (.*)/s;
const ESCAPES = { a: '\x07', b: '\b', f: '\f', n: '\n', r: '\r', t: '\t', v: '\v' };

/** The patch and the check are attached as files, so the view is reloaded when those change. */
export const changes = (task, files) => island('div.changes',
  [task.id, task.stage, task.fields.delivered?.commit, ...files.filter(isEvidence).map(({ id }) => id)].join(),
  async (element) => {
    element.append(h('p.none', {}, 'Loading…'));
    // The files may be on a machine that is not reachable yet.
    while (element.isConnected) {
      const diff = await call('diff', { node: task.id }).catch((error) => ({ error }));
      const [{ is_allowed: mayComment }] = await verdicts([needOfNotes(task)]).catch(() => [{}]);
      element.replaceChildren(h('div.stack', {}, diff.error ? h('p.none', {}, describe(diff.error)) : content(task.id, diff, mayComment)));
      if (!diff.error && !(diff.unavailable && files.some(isEvidence))) return;
      await sleep(RETRY_MS);
    }
  });

export const isEvidence = ({ role }) => role === 'patch' || role === 'check';

function content(node, { patch, commit, target, landing, check, truncated, unavailable }, mayComment) {
  const files = parsePatch(patch ?? '');
  let lines = 0;
  return [
    h('p.change-summary', {},
      h('span', {}, 'Commit ', h('code', {}, commit.slice(0, 10)),
        landing ? [`: ${landing.summary}`, landing.status !== 'no_changes' && [' as ', h('code', {}, landing.commit.slice(0, 10))]]
          : target && [' for ', h('code', {}, target)]),
      patch != null && h('span', {}, plural(files.length, 'file'), ' ', statistics(files.flatMap((file) => file.lines)))),
    check && h('details.file.check', { open: !check.passed },
      h('summary', {}, stageIcon(check.passed ? 'done' : 'failed', { 'aria-hidden': 'true' }),
        h('b', {}, check.passed ? 'Check passed' : 'Check failed'), h('code', {}, check.command)),
      h('pre.output', { tabindex: '0' }, stripEscapes(check.output ?? 'The output is not available.') || 'No output.')),
    unavailable && h('p.none', {}, `The patch cannot be shown: ${unavailable}`),
    mayComment && files.length > 0 && h('p.meta', {}, 'To comment on a line, choose its number.'),
    files.map((file) => fileView(file, mayComment ? annotator(node, commit, file.name) : lineNumber, (lines += file.lines.length) <= EXPANDED_LINES_MAX || file === files[0])),
    truncated && h('p.warn', {}, 'The patch is cut off here. Use git to see the rest.'),
  ];
}

const lineNumber = ({ after }) => [h('span', { 'data-number': after })];

/** A path as git writes it, which quotes one with unusual bytes as C does. */
function unquote(path) {
  if (!path.startsWith('"')) return path;
  const bytes = [...path.slice(1, -1).matchAll(/\\([0-7]{3})|\\(.)|([^\\]+)/gs)].flatMap(([, octal, letter, text]) =>
    (octal ? Number.parseInt(octal, 8) : [...new TextEncoder().encode(text ?? ESCAPES[letter] ?? letter)]));
  return new TextDecoder().decode(Uint8Array.from(bytes));
}

/** The file of a line `diff --git a/PATH b/PATH`. A path may have spaces, so only equal halves tell where it ends. */
const nameInHeader = (paths) => unquote(paths.slice((paths.length + 1) / 2)).slice('b/'.length);

/** Split a git patch into files, each with its `name`, `notes` from the header, and `lines`. */
export function parsePatch(patch) {
  const files = [];
  let before;
  let after;
  for (const line of patch.replace(/\n$/, '').split('\n')) {
    const file = files.at(-1);
    const hunk = HUNK.exec(line);
    const moved = MOVED.exec(line);
    if (line.startsWith('diff --git ')) {
      files.push({ name: nameInHeader(line.slice('diff --git '.length)), notes: [], lines: [] });
    } else if (file && hunk) {
      [before, after] = [Number(hunk[1]), Number(hunk[2])];
      file.lines.push({ kind: 'hunk', text: line });
    } else if (file?.lines.length) {
      const kind = { '+': 'added', '-': 'removed', '\\': 'hunk' }[line[0]] ?? 'context';
      file.lines.push(kind === 'hunk' ? { kind, text: line } : {
        kind, text: line.slice(1), before: kind === 'added' ? '' : before++, after: kind === 'removed' ? '' : after++,
      });
    } else if (file && moved) {
      if (moved[2] === 'to') file.name = unquote(moved[3]);
      else file.notes.push(`${moved[1]} from ${unquote(moved[3])}`);
    } else if (/^(new file|deleted file|new mode|Binary files)/.test(line)) {
      file?.notes.push(line.replace(/^(Binary) files.*| mode 100644$/, '$1'));
    }
  }
  return files;
}

function statistics(lines) {
  const total = (kind) => lines.filter((line) => line.kind === kind).length;
  return h('span.statistics', {}, h('span.good', {}, `+${total('added')}`), ' ', h('span.bad', {}, `−${total('removed')}`));
}

function fileView({ name, notes, lines }, annotate, isOpen) {
  const rows = h('div');
  const element = h('details.file', { open: isOpen },
    h('summary', {}, h('code', {}, name), h('span.meta', {}, notes.join(', ')), statistics(lines)),
    lines.length > 0 && h('div.diff', {}, rows));
  element.addEventListener('toggle', async () => {
    const highlight = await highlighter(name.split('.').at(-1).toLowerCase());
    for (let start = 0; start < lines.length && element.isConnected; start += BLOCK_LINES) {
      rows.append(h('div.block', {}, lines.slice(start, start + BLOCK_LINES).map((line) => {
        const { kind, text, before } = line;
        const [number, note] = kind === 'hunk' ? [h('span')] : annotate(line);
        return [h(`div.${kind}`, {}, h('span', { 'data-number': before }), number, h('code', {}, kind === 'hunk' ? text : highlight(text))), note];
      })));
      await sleep();
    }
  }, { once: true });
  return element;
}
