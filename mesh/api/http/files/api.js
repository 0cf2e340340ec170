// The node's HTTP API. The UI is an ordinary client with a token of its own.

import { recall, remember } from './memory.js';

const TOKEN_KEY = 'mesh-token';
const UNANSWERED_KEY = 'mesh-unanswered';
const UNANSWERED_MAX = 20;
/** The writes that add something. Any other is a new decision after a further write, as in pause, resume, pause. */
const ADDING = /^\/v1\/(files\?|op\/(create|comment|tell)$)/;
const RECONNECT_MS = 500;

/** An error that the node or its proxy has returned, as opposed to a network failure. */
export class ApiError extends Error {
  constructor({ message, hint, code }, status) {
    super(message);
    Object.assign(this, { hint, code, status });
  }
}

/** Exchange the single-use code in the address from `mesh ui` for a token. */
export async function signIn() {
  const code = location.hash.slice(1);
  if (!code.startsWith('mesh_')) return;
  history.replaceState(null, '', '#/overview');
  const response = await request('/v1/page', { method: 'POST', body: '{}' }, code);
  localStorage.setItem(TOKEN_KEY, (await response.json()).data.token);
}

// `Authorization` is left to a proxy's own login. Without a stored token, the node reads its cookie.
async function request(path, options, token = localStorage.getItem(TOKEN_KEY) ?? 'cookie') {
  const response = await fetch(path, { ...options, headers: { ...options?.headers, 'Mesh-Token': token } });
  if (!response.ok) throw await errorOf(response);
  return response;
}

async function errorOf(response) {
  const { status, statusText } = response;
  const error = (await response.json().catch(() => null))?.error;
  if (error?.message) return new ApiError(error, status);
  const message = `A proxy has answered with the status ${status} ${statusText}`.trim();
  // A proxy that cannot reach the node counts as a network failure, so that the page tries again.
  if (status >= 500) return new Error(message);
  return new ApiError({ message, hint: status === 413 ? 'raise its limit on a request’s size, such as client_max_body_size' : null }, status);
}

/** Name an author by its machine, without a process id, as `by_machine` does for the terminal. */
const byMachine = (key, value) => (key === 'by' && typeof value === 'string' ? value.replace(/\b(worker|lander|claude|codex|gemini|opencode|(?:ba|da|fi|z)?sh|python[\d.]*)(?:-\d+)? \d+ at /, '$1 at ') : value);

const post = async (path, body, headers) => JSON.parse(await (await request(path, { method: 'POST', body, headers })).text(), byMachine);

/** The result of an operation that only reads. */
export const call = async (operation, args = {}) => (await post(`/v1/op/${operation}`, JSON.stringify(args))).data;

/** The writes that have not been seen to succeed. The node answers a repeat of an id without a second effect. */
const unanswered = () => recall(UNANSWERED_KEY) ?? [];

async function postOnce(path, body, content = body) {
  const isSame = (other) => other.path === path && other.content === content;
  const id = unanswered().find(isSame)?.id ?? crypto.getRandomValues(new Uint32Array(4)).join('-');
  const others = unanswered().filter((other) => ADDING.test(other.path) && !isSame(other));
  remember(UNANSWERED_KEY, [...others, { path, content, id }].slice(-UNANSWERED_MAX));
  try {
    const response = await post(path, body, { 'Mesh-Request': id });
    remember(UNANSWERED_KEY, unanswered().filter((other) => other.id !== id));
    return response;
  } catch (error) {
    if (error instanceof ApiError) throw error;
    throw new Error(`No response has come, so this may or may not be done. You can safely try again (${error.message})`, { cause: error });
  }
}

/** The `data` and any `warnings` of an operation that writes. */
export const write = (operation, args = {}) => postOnce(`/v1/op/${operation}`, JSON.stringify(args));

/** Return an operation's response, and pass each item that the operation streams to `onItem`, until `signal` aborts. */
export async function stream(operation, args, onItem, signal) {
  const response = await request(`/v1/op/${operation}`, { method: 'POST', body: JSON.stringify(args), signal, headers: { Accept: 'application/x-ndjson' } });
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  for (;;) {
    const { done, value } = await reader.read();
    if (done) throw new Error('The connection was lost before the end of the response');
    const lines = (rest + value).split('\n');
    rest = lines.pop();
    for (const message of lines.filter(Boolean).map((line) => JSON.parse(line))) {
      if (message.error) throw new ApiError(message.error, message.status);
      if ('data' in message) return message;
      if ('told' in message) onItem(message.told);
    }
  }
}

export const download = async (file) => (await request(`/v1/files/${encodeURIComponent(file)}`)).blob();

export const upload = (node, file) => postOnce(`/v1/files?${new URLSearchParams({ node, name: file.name })}`, file, `${file.size} ${file.lastModified}`);

/**
 * Call `onChange` after every event, reconnecting as needed.
 *
 * A browser opens at most six connections to a host, so one window listens on behalf of all.
 */
export function follow(onChange) {
  const windows = new BroadcastChannel('mesh');
  windows.onmessage = onChange;
  const notify = () => {
    onChange();
    windows.postMessage('');
  };
  navigator.locks.request('mesh-events', async () => {
    for (;;) {
      await listen(notify).catch(() => {});
      await new Promise((resolve) => setTimeout(resolve, RECONNECT_MS));
    }
  });
}

async function listen(notify) {
  const response = await request('/v1/events');
  // Events may have been missed before the stream opened.
  notify();
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  try {
    for (;;) {
      const { done, value } = await reader.read();
      if (done) return;
      if (value.includes('data:')) notify();
    }
  } finally {
    // The next refresh fails, and so shows that the node is gone.
    notify();
  }
}
