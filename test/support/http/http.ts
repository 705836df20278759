/** A plain HTTP client for a node. */

import assert from 'node:assert/strict';
import http from 'node:http';
import { TestNode } from '../cluster/node.ts';

/** Writes wait for the lock for as long as a busy machine may take to end an abandoned transaction. */
export const PATIENT = { engine: { busyTimeoutMs: 60_000 } };

/** Starts a node that serves HTTP, and returns its HTTP address. */
export async function httpNode(t: { after(work: () => Promise<void>): void }, tokens?: string[]): Promise<string> {
  const node = await TestNode.start({ http: { address: '127.0.0.1:0', tokens }, ...PATIENT });
  t.after(() => node.close());
  return node.node.httpAddress!;
}

export interface Answer {
  readonly status: number;
  readonly headers: http.IncomingHttpHeaders;
  readonly text: string;
  readonly body: Buffer;
}

export interface Question {
  readonly method?: string;
  readonly headers?: http.OutgoingHttpHeaders;
  readonly body?: string | Uint8Array;
  /** Aborts the connection. */
  readonly signal?: AbortSignal;
  readonly agent?: http.Agent;
}

/** `address`: host:port. A body makes it a POST. Resolves with a response whose body is not read yet. */
export function begin(
  address: string,
  path: string,
  { method, headers = {}, body, signal, agent }: Question = {},
): Promise<http.IncomingMessage> {
  return new Promise((resolve, reject) => {
    const [host, port] = address.split(':');
    const options = {
      host,
      port,
      path,
      headers,
      method: method ?? (body === undefined ? 'GET' : 'POST'),
      agent: agent ?? false,
      signal,
    };
    const request = http.request(options, resolve);
    request.on('error', reject);
    request.end(body);
  });
}

/** The same, with the whole body. */
export async function ask(address: string, path: string, question: Question = {}): Promise<Answer> {
  const response = await begin(address, path, question);
  const pieces: Buffer[] = [];
  for await (const piece of response) pieces.push(piece as Buffer);
  const { statusCode: status = 0, headers } = response;
  const whole = Buffer.concat(pieces);
  return { status, headers, text: whole.toString(), body: whole };
}

export interface Pipeline {
  readonly baton: string | null;
  readonly base_url: string | null;
  readonly results: readonly Result[];
}

export interface Result {
  readonly type: 'ok' | 'error';
  readonly error?: { readonly message: string; readonly code: string };
  readonly response?: { readonly type: string; readonly result?: unknown; readonly is_autocommit?: boolean };
}

/** Sends Hrana requests in one pipeline, on the stream of a baton or a new one. */
export async function pipeline(address: string, requests: readonly object[], baton?: string | null): Promise<Pipeline> {
  const body = JSON.stringify({ baton, requests });
  const { status, text } = await ask(address, '/app/v3/pipeline', { body });
  assert.equal(status, 200, text);
  return JSON.parse(text) as Pipeline;
}

/** Runs requests on a new stream, and returns their results. */
export async function results(address: string, ...requests: object[]): Promise<readonly Result[]> {
  return (await pipeline(address, [...requests, { type: 'close' }])).results.slice(0, -1);
}

export const execute = (sql: string, ...args: object[]): object => ({ type: 'execute', stmt: { sql, args } });

interface Rows {
  readonly rows: readonly (readonly { readonly value?: unknown }[])[];
}

/** The values of the rows of a result that succeeded. */
export function valuesOf(result: Result | undefined): unknown[][] {
  assert.equal(result?.type, 'ok', JSON.stringify(result));
  return (result.response!.result as Rows).rows.map(row => row.map(({ value }) => value));
}
