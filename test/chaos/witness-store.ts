/** The witness of two machines, and its faults: SeaweedFS behind a proxy, or a directory that both machines share. */

import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readdirSync, rmSync } from 'node:fs';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { nodejsHost, type ObjectStore } from '../../src/base/host/index.ts';
import { BUCKET, startSeaweedFs } from '../support/archive/s3-servers.ts';
import type { Scope } from '../support/temporary.ts';
import { CLIENTS, type Lan } from './lan.ts';

export type StoreKind = 's3' | 'directory';

const SLOW_MS = 1500;
/** Longer than any timeout of a request. */
const LATE_MS = 25_000;

export const startStore = (kind: StoreKind, scope: Scope, lan: Lan, folder: string): Promise<Bucket | Share> =>
  kind === 's3' ? Bucket.start(scope, lan.address(CLIENTS), folder) : Promise.resolve(new Share(folder));

export class Bucket {
  location = '';
  /** `late`: a write takes effect at once, but its response comes after the client's timeout. */
  mode: 'up' | 'down' | 'slow' | 'late' = 'up';
  /** The number of requests so far, by IP address. */
  readonly requests: Map<string, number> = new Map();
  readonly #objects: ObjectStore;

  private constructor(objects: ObjectStore) {
    this.#objects = objects;
  }

  /** Puts the credentials into this process's environment, which the machines inherit. */
  static async start(scope: Scope, host: string, folder: string): Promise<Bucket> {
    // The server's files are removed with the run's.
    process.env['TMPDIR'] = folder;
    const server = await startSeaweedFs(scope);
    Object.assign(process.env, { AWS_ACCESS_KEY_ID: server.keys.id, AWS_SECRET_ACCESS_KEY: server.keys.secret });
    const url = `s3://${BUCKET}/witness`;
    const bucket = new Bucket(await nodejsHost().objectsAt({ ...server, url }));
    // The first write creates the bucket and its volumes, which takes seconds.
    await bucket.#objects.write('first.x', Buffer.from('x'));
    await bucket.empty();
    const proxy = http.createServer((request, response) => {
      bucket.#forward(server.endpoint, request, response).catch(() => response.destroy());
    });
    await once(proxy.listen(0, host), 'listening');
    bucket.location = `${url}?endpoint=http://${host}:${(proxy.address() as AddressInfo).port}`;
    return bucket;
  }

  async #forward(endpoint: string, request: http.IncomingMessage, response: http.ServerResponse): Promise<void> {
    const { mode } = this;
    const { method, headers, url, socket } = request;
    this.requests.set(socket.remoteAddress!, (this.requests.get(socket.remoteAddress!) ?? 0) + 1);
    if (mode === 'down') return void response.destroy();
    const body = Buffer.concat(await request.toArray());
    if (mode === 'slow') await sleep(SLOW_MS);
    const forwarded = http.request(endpoint, { method, headers, path: url, agent: false }).end(body);
    const [answer] = (await once(forwarded, 'response')) as [http.IncomingMessage];
    const content = Buffer.concat(await answer.toArray());
    if (mode === 'late' && method === 'PUT') await sleep(LATE_MS);
    response.writeHead(answer.statusCode!, answer.headers).end(content);
  }

  async empty(folder = ''): Promise<void> {
    for (const { name } of await this.#objects.list(folder)) {
      await (name.endsWith('/') ? this.empty(folder + name) : this.#objects.remove([folder + name]));
    }
  }
}

export class Share {
  readonly location: string;

  constructor(folder: string) {
    this.location = path.join(folder, 'share');
    mkdirSync(this.location);
  }

  /**
   * Shows the machine of this process an empty local directory instead of the share. `ip netns exec` gives each start
   * its own mount namespace, so a restart mounts the share again. Returns a function that does so earlier.
   */
  unmount(pid: number): () => void {
    const inside = (...command: string[]): void => void execFileSync('nsenter', ['-t', String(pid), '-m', ...command]);
    inside('mount', '-t', 'tmpfs', 'tmpfs', this.location);
    return () => inside('umount', '--lazy', this.location);
  }

  async empty(): Promise<void> {
    for (const name of readdirSync(this.location)) rmSync(path.join(this.location, name), { recursive: true });
  }
}
