/** An S3 server with an STS endpoint on the loopback interface, whose responses a test can replace. It verifies no signature. */

import { createServer, type IncomingHttpHeaders, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { nodejsHost, type Clock } from '../../../src/base/host/index.ts';
import type { Scope } from '../temporary.ts';

export interface SeenRequest {
  readonly method: string;
  readonly url: URL;
  readonly headers: IncomingHttpHeaders;
  readonly body: Buffer;
  /** The access key in the signature. */
  readonly keyId: string | undefined;
}

export type Reply = readonly [status: number, body?: string | Buffer, headers?: Record<string, string>];

export const s3Error = (status: number, code: string): Reply => [status, `<Error><Code>${code}</Code></Error>`];

export function listing(keys: readonly string[], more = ''): Reply {
  const items = keys.map(key => `<Contents><Key>${key}</Key><Size>1</Size></Contents>`);
  return [200, `<ListBucketResult>${more}${items.join('')}</ListBucketResult>`];
}

export class FakeS3 {
  readonly objects: Map<string, Buffer> = new Map();
  readonly seen: SeenRequest[] = [];
  endpoint = '';
  /** Time until a response is sent. */
  latencyMs = 0;
  /** Whether the server ignores If-None-Match. */
  overwrites = false;
  /** Returns undefined for the ordinary response. */
  intercept: (request: SeenRequest) => Reply | 'hang' | undefined = () => undefined;
  /** Ends the requests that hang. */
  dropConnections: () => void = () => {};

  static async start(scope: Scope): Promise<FakeS3> {
    const s3 = new FakeS3();
    const server = createServer((incoming, response) => {
      const { method = '', url = '', headers } = incoming;
      const keyId = /Credential=([^/]+)/.exec(headers.authorization ?? '')?.[1];
      incoming.toArray().then(
        pieces =>
          s3.#answer({ method, url: new URL(url, s3.endpoint), headers, body: Buffer.concat(pieces), keyId }, response),
        () => {},
      );
    });
    await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve));
    s3.endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    s3.dropConnections = () => server.closeAllConnections();
    scope.after(() => server.close().closeAllConnections());
    return s3;
  }

  #answer(request: SeenRequest, response: ServerResponse): void {
    this.seen.push(request);
    const reply = this.intercept(request) ?? this.#ordinary(request);
    if (reply === 'hang') return;
    const [status, body, headers] = reply;
    setTimeout(() => response.writeHead(status, headers).end(body), this.latencyMs);
  }

  #ordinary({ method, url, headers, body }: SeenRequest): Reply {
    const key = decodeURIComponent(url.pathname).split('/').slice(2).join('/');
    if (method === 'POST') return s3Error(501, 'NotImplemented');
    if (headers['if-none-match'] === '*' && this.objects.has(key) && !this.overwrites)
      return s3Error(412, 'PreconditionFailed');
    if (method === 'PUT') this.objects.set(key, body);
    if (method === 'DELETE') this.objects.delete(key);
    if (method !== 'GET') return [200];
    if (key !== '') return this.objects.has(key) ? [200, this.objects.get(key)!] : s3Error(404, 'NoSuchKey');
    const [prefix, after] = ['prefix', 'start-after'].map(name => url.searchParams.get(name) ?? '');
    const items = [...this.objects]
      .filter(([name]) => name.startsWith(prefix!) && name > after!)
      .map(([name, content]) => `<Contents><Key>${name}</Key><Size>${content.length}</Size></Contents>`);
    return listing([], items.join(''));
  }
}

/** A clock that a test can advance, and on which the pauses between retries take no time. */
export function hastyClock(): Clock & { aheadMs: number } {
  const { clock } = nodejsHost();
  return {
    aheadMs: 0,
    monotonicMs() {
      return this.aheadMs;
    },
    wallMs() {
      return clock.wallMs() + this.aheadMs;
    },
    setTimer: (delayMs, callback, keepsProcess) => clock.setTimer(delayMs < 5000 ? 0 : delayMs, callback, keepsProcess),
    defer: callback => clock.defer(callback),
  };
}
