// How the page speaks with its node: as any program, with a token of its own.

const STORE = 'mesh-token';

export class Refused extends Error {
  constructor({ message, hint, code }, status) {
    super(message);
    Object.assign(this, { hint, code, status });
  }
}

/** The code behind `#` in the address of `mesh ui` is good once: change it for a token. */
export async function enter() {
  const code = location.hash.slice(1);
  if (!code.startsWith('mesh_')) return;
  history.replaceState(null, '', '#/board');
  try {
    localStorage.setItem(STORE, (await post('/v1/page', {}, code)).token);
  } catch (error) {
    // Used up, as after going back in the browser; an earlier token may hold still.
    if (!localStorage.getItem(STORE)) throw error;
  }
}

export const ask = (operation, given = {}) => post(`/v1/op/${operation}`, given);

async function post(path, given, token = localStorage.getItem(STORE)) {
  const answer = await fetch(path, {
    method: 'POST',
    headers: { Authorization: `Bearer ${token}` },
    body: JSON.stringify(given),
  });
  const { data, error } = await answer.json();
  if (error) throw new Refused(error, answer.status);
  return data;
}

/**
 * Call `ring` whenever anything happens, for ever.
 *
 * A browser has six connections to a host, so one of its windows listens for all.
 */
export function follow(ring) {
  const others = new BroadcastChannel('mesh');
  others.onmessage = ring;
  const tell = () => {
    ring();
    others.postMessage('');
  };
  navigator.locks.request('mesh-events', async () => {
    for (;;) {
      await listen(tell).catch(() => {});
      await new Promise((done) => setTimeout(done, 500));
    }
  });
}

async function listen(tell) {
  const headers = { Authorization: `Bearer ${localStorage.getItem(STORE)}` };
  const answer = await fetch('/v1/events', { headers });
  if (!answer.ok) return;
  // Something may have happened before, and marks alone are no news.
  tell();
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  try {
    for (;;) {
      const { done, value } = await reader.read();
      if (done) return;
      if (value.includes('data:')) tell();
    }
  } finally {
    // The node is away, and that is to be seen.
    tell();
  }
}
