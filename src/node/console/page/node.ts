/** Sends requests to the node that served this page. */

import { parseValues } from './value.ts';
import { sentenceCase } from './words.ts';
import type { QueryResponse } from './responses.ts';

const TOKEN_KEY = 'dqlite-node-token';
const REQUEST_TIMEOUT_MS = 15_000;

export interface Failure {
  readonly message: string;
  readonly code?: string | undefined;
  readonly hint?: string | undefined;
}

export class ResponseError extends Error {
  readonly status: number;
  readonly code: string | undefined;
  readonly hint: string | undefined;

  constructor(status: number, { message, code, hint }: Failure) {
    super(message);
    this.status = status;
    this.code = code;
    this.hint = hint;
  }
}

/** The connection ended before the last line. */
export class IncompleteResponse extends Error {}

/** Any error other than ResponseError comes from the network or a proxy. */
export const failureOf = (error: unknown): Failure =>
  error instanceof ResponseError ? error : { message: 'the node did not respond, or its response was lost' };

/** Describes the error of a request in a sentence. */
export function failureText(error: unknown): string {
  const { message, hint } = failureOf(error);
  return `${sentenceCase(message)}${hint === undefined ? '' : ` (${hint})`}.`;
}

/** Keeps the token until this tab is closed. */
export function setToken(token: string): void {
  sessionStorage.setItem(TOKEN_KEY, token);
}

/** Forgets what this tab has stored, such as its SQL history. */
export function clearSession(keepsToken: boolean): void {
  const token = sessionStorage.getItem(TOKEN_KEY);
  sessionStorage.clear();
  if (keepsToken && token !== null) setToken(token);
}

export const hasToken = (): boolean => sessionStorage.getItem(TOKEN_KEY) !== null;

/** Sends a request, and resolves with the `Response`. Rejects like `fetchJson`. */
export async function send(path: string, body?: object, signal?: AbortSignal): Promise<Response> {
  const token = sessionStorage.getItem(TOKEN_KEY);
  const response = await fetch(path, {
    method: body === undefined ? 'GET' : 'POST',
    headers: token === null ? {} : { authorization: `Bearer ${token}` },
    body: body === undefined ? null : JSON.stringify(body),
    signal: signal ?? null,
  });
  if (!response.ok) throw new ResponseError(response.status, (await response.json()) as Failure);
  return response;
}

/** Resolves with the JSON response. Rejects with ResponseError, or with another error if the node does not respond. */
export async function fetchJson<Result>(
  path: string,
  body?: object,
  signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS),
): Promise<Result> {
  return (await send(path, body, signal)).json() as Promise<Result>;
}

/** Runs a query on a read-only session. Rejects like `fetchJson`. */
export async function fetchRows(path: string, query: object, signal?: AbortSignal): Promise<QueryResponse['rows']> {
  return (parseValues(await (await send(path, query, signal)).text()) as QueryResponse).rows;
}

/**
 * Yields batches of parsed JSON lines as they arrive. The caller must check that the last line has arrived. Rejects like
 * `fetchJson`, and also if a line reports an error.
 */
export async function* streamLines<Line>(path: string, body: object, signal?: AbortSignal): AsyncGenerator<Line[]> {
  const response = await send(path, body, signal);
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    const texts = value.split('\n');
    texts[0] = rest + texts[0]!;
    rest = texts.pop()!;
    const parsed = texts.map(text => parseValues(text) as Line & { readonly error?: Failure });
    const failed = parsed.find(line => line.error !== undefined);
    const good = failed === undefined ? parsed : parsed.slice(0, parsed.indexOf(failed));
    if (good.length > 0) yield good;
    if (failed !== undefined) throw new ResponseError(response.status, failed.error!);
  }
}

export async function download(path: string, name: string): Promise<void> {
  const content = await (await send(path)).blob();
  saveFile(content, name);
}

export function saveFile(content: Blob, name: string): void {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(content);
  link.download = name;
  link.click();
  // Revoke the URL after a minute, by which time the browser has started the download.
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}
