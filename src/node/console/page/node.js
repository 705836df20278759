/** Sends requests to the node that served this page. */

const TOKEN_KEY = 'dqlite-node-token';
const REQUEST_TIMEOUT_MS = 15_000;

export class ResponseError extends Error {
  constructor(status, { message, code, hint }) {
    super(message);
    this.status = status;
    this.code = code;
    this.hint = hint;
  }
}

/** Keeps the token until this tab is closed. */
export function setToken(token) {
  sessionStorage.setItem(TOKEN_KEY, token);
}

export const hasToken = () => sessionStorage.getItem(TOKEN_KEY) !== null;

/** Sends a request, and resolves with the `Response`. Rejects like `fetchJson`. */
export async function send(path, body, signal) {
  const token = sessionStorage.getItem(TOKEN_KEY);
  const response = await fetch(path, {
    method: body === undefined ? 'GET' : 'POST',
    headers: token === null ? {} : { authorization: `Bearer ${token}` },
    body: body === undefined ? undefined : JSON.stringify(body),
    signal,
  });
  if (!response.ok) throw new ResponseError(response.status, await response.json());
  return response;
}

/** Resolves with the JSON response. Rejects with ResponseError, or with another error if the node does not respond. */
export async function fetchJson(path, body, signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS)) {
  return (await send(path, body, signal)).json();
}

/** Yields batches of parsed JSON lines as they arrive. Rejects like `fetchJson`, and also if a line reports an error. */
export async function* streamLines(path, body, signal) {
  const response = await send(path, body, signal);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    const texts = (rest + value).split('\n');
    rest = texts.pop();
    const parsed = texts.map(text => JSON.parse(text));
    const failed = parsed.find(line => line.error !== undefined);
    const good = failed === undefined ? parsed : parsed.slice(0, parsed.indexOf(failed));
    if (good.length > 0) yield good;
    if (failed !== undefined) throw new ResponseError(response.status, failed.error);
  }
}

export async function download(path, name) {
  const content = await (await send(path, undefined, undefined)).blob();
  saveFile(content, name);
}

export function saveFile(content, name) {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(content);
  link.download = name;
  link.click();
  // Revoke the URL after a minute, by which time the browser has started the download.
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}
