// Calls to the cluster: members' JSON gateway and metrics, through the console's server, which adds
// the user.
//
// The server wants a secret with each call. It is in the address that `tenure console` prints, and
// goes from there to this tab's memory, so that it is not in addresses that are copied or in
// pictures of the screen.

/** @typedef {{value: any, ms: number}} Answer What a member said, and how long it took. */

const fields = new URLSearchParams(location.hash.slice(1));
const given = fields.get('key');
if (given) {
  sessionStorage.setItem('key', given);
  fields.delete('key');
  history.replaceState(null, '', `${location.pathname}#${fields}`);
}

/** Whether the page was opened with the secret. */
export const hasKey = () => sessionStorage.getItem('key') !== null;

/** How the console's server says that it could not reach a member. */
const SILENCE = 502;

/** A member's refusal, or why there is no response. */
export class Refusal extends Error {
  /** @param {number} status @param {string} message */
  constructor(status, message) {
    // Go's names for the parts of its server help nobody here.
    super(message.replace(/^(etcdserver|auth): /, ''));
    this.status = status;
  }

  /** Whether the user lacks the permissions. */
  get isDenied() {
    return this.status === 403 || this.status === 401 || /user name is empty/.test(this.message);
  }

  /** Whether the member could not be reached. */
  get isSilence() {
    return this.status === SILENCE;
  }

  /** Whether the call may have been executed all the same. */
  get isOpen() {
    return this.status >= 500;
  }
}

/** The console's own server does not answer, or does not know the secret. */
export class Gone extends Error {}

/** @param {string} path @param {string} body @param {AbortSignal} [signal] @param {Record<string, string>} [headers] */
async function post(path, body, signal, headers = {}) {
  const authorization = `Bearer ${sessionStorage.getItem('key')}`;
  /** @type {Response} */
  let response;
  try {
    response = await fetch(path, { method: 'POST', body, signal, headers: { authorization, ...headers } });
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new Gone('The console does not answer. Is it still running?');
  }
  const isOwn = response.headers.get('content-type')?.startsWith('text/plain');
  if (isOwn && response.status === 403) throw new Gone('The console was started again since this page was opened. Open the address that it has printed.');
  return response;
}

/** Where to begin, and in whose name. @returns {Promise<{endpoints: string[], user: string | null}>} */
export const session = async () => (await post('/session', '')).json();

/** A znode, or why it cannot be read. @param {string} path @returns {Promise<any>} */
export const znode = async (path) => (await post('/znode', path)).json();

/**
 * Makes a call at one endpoint.
 * @param {string} at
 * @param {string} path
 * @param {object} [body]
 * @param {Record<string, string>} [headers]
 * @returns {Promise<any>}
 */
export async function call(at, path, body = {}, headers = {}) {
  return (await timed(at, path, body, headers)).value;
}

/** The same, with the time. @param {string} at @param {string} path @param {object} [body] @param {Record<string, string>} [headers] @returns {Promise<Answer>} */
export async function timed(at, path, body = {}, headers = {}) {
  const response = await post(address(at, path), JSON.stringify(body), undefined, headers);
  const text = await response.text().catch(() => {
    throw new Refusal(SILENCE, 'the connection was lost');
  });
  const ms = Number(response.headers.get('server-timing')?.match(/dur=([\d.]+)/)?.[1] ?? 0);
  const value = text.startsWith('{') ? JSON.parse(text) : text;
  // A probe that says no has answered.
  if (!response.ok && !(typeof value === 'object' && 'health' in value)) throw new Refusal(response.status, value.message ?? text.trim());
  return { value, ms };
}

/**
 * The messages of a watch on some ranges, until it ends.
 * @param {string} at
 * @param {object[]} requests
 * @param {AbortSignal} signal
 */
export async function* watch(at, requests, signal) {
  const body = requests.map((request) => JSON.stringify({ create_request: request })).join('\n');
  const response = await post(address(at, '/v3/watch'), body, signal);
  if (!response.ok || !response.body) throw new Refusal(response.status, (await response.json()).message);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  for (;;) {
    const { value, done } = await reader.read();
    if (done) return;
    const lines = (rest + value).split('\n');
    rest = lines.pop() ?? '';
    for (const line of lines) if (line) yield JSON.parse(line);
  }
}

/** @param {string} at @param {string} path */
const address = (at, path) => `/cluster${path}?at=${encodeURIComponent(at)}`;
