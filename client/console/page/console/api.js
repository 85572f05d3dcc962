// Requests to the members' JSON gateway and metrics. The console's server proxies them, and adds
// the user's credentials.
//
// The server requires a secret with each request. The secret is part of the URL that
// `tenure console` prints. This module moves it from the URL to the tab's session storage, so that
// it does not appear in copied links or in screenshots.

/**
 * @typedef {{value: any, ms: number}} Answer A member's response, and its latency in milliseconds.
 */

const fields = new URLSearchParams(location.hash.slice(1));
const given = fields.get('key');
if (given) {
  sessionStorage.setItem('key', given);
  fields.delete('key');
  history.replaceState(null, '', `${location.pathname}#${fields}`);
}

/** Returns whether this tab has the server's secret. */
export const hasKey = () => sessionStorage.getItem('key') !== null;

/** The HTTP status with which the console's server reports that it could not reach a member. */
const SILENCE = 502;

/** A failed request: the member returned an error, or did not respond. */
export class Refusal extends Error {
  /** @param {number} status @param {string} message */
  constructor(status, message) {
    // etcd prefixes its error messages with a Go package name, which means nothing to the user.
    super(message.replace(/^(etcdserver|auth): /, ''));
    this.status = status;
  }

  /** Whether the request was rejected because the user is not authenticated or lacks permission. */
  get isDenied() {
    return this.status === 403 || this.status === 401 || /user name is empty/.test(this.message);
  }

  /** Whether the member could not be reached. */
  get isSilence() {
    return this.status === SILENCE;
  }

  /** Whether the outcome is unknown: the request may have been executed despite the error. */
  get isOpen() {
    return this.status >= 500;
  }
}

/** The error thrown when the console's own server is unreachable, or rejects the secret. */
export class Gone extends Error {}

/**
 * Sends a POST request with the secret to the console's server.
 * @param {string} path
 * @param {string} body
 * @param {AbortSignal} [signal]
 * @param {Record<string, string>} [headers]
 */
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

/**
 * Fetches the endpoints and the user name that the console was started with.
 * @returns {Promise<{endpoints: string[], user: string | null}>}
 */
export const session = async () => (await post('/session', '')).json();

/**
 * Fetches a znode. If it cannot be read, the result has an `error` field.
 * @param {string} path
 * @returns {Promise<any>}
 */
export const znode = async (path) => (await post('/znode', path)).json();

/**
 * Sends a request to the endpoint `at`, and returns the body of the response.
 * @param {string} at
 * @param {string} path
 * @param {object} [body]
 * @param {Record<string, string>} [headers]
 * @returns {Promise<any>}
 */
export async function call(at, path, body = {}, headers = {}) {
  return (await timed(at, path, body, headers)).value;
}

/**
 * Like `call`, but also returns the member's latency, as measured by the console's server.
 * @param {string} at
 * @param {string} path
 * @param {object} [body]
 * @param {Record<string, string>} [headers]
 * @returns {Promise<Answer>}
 */
export async function timed(at, path, body = {}, headers = {}) {
  const response = await post(address(at, path), JSON.stringify(body), undefined, headers);
  const text = await response.text().catch(() => {
    throw new Refusal(SILENCE, 'the connection was lost');
  });
  const ms = Number(response.headers.get('server-timing')?.match(/dur=([\d.]+)/)?.[1] ?? 0);
  const value = text.startsWith('{') ? JSON.parse(text) : text;
  // A failed health check has an error status, but is a valid response.
  if (!response.ok && !(typeof value === 'object' && 'health' in value)) throw new Refusal(response.status, value.message ?? text.trim());
  return { value, ms };
}

/**
 * Opens a watch stream with one watch per request, and yields its responses until the stream ends.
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

/**
 * Returns the URL at which the console's server proxies `path` to the endpoint `at`.
 * @param {string} at
 * @param {string} path
 */
const address = (at, path) => `/cluster${path}?at=${encodeURIComponent(at)}`;
