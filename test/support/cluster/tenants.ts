/** A cluster with permissions and an archive, and clients that return everything they receive as text. */

import { createHash } from 'node:crypto';
import {
  createClientHost,
  createSecret,
  issueClientFile,
  nodejsHost,
  parseSecretFile,
} from '../../../src/base/host/index.ts';
import type { Net } from '../../../src/base/host/types.ts';
import type { Permission } from '../../../src/client/index.ts';
import { protocolVersion, type WireRequest } from '../../../src/protocol/wire/index.ts';
import { encoded, words } from '../client/connection.ts';
import { ask } from '../http/http.ts';
import { temporaryDirectory, type Scope } from '../temporary.ts';
import { within } from '../wait.ts';
import { TestCluster, type Member, type MemberOptions } from './cluster.ts';

const NAMES = ['former', 'next', 'raised', 'everywhere', 'admin'] as const;
const tokenOf = (name: string): string => `a-token-of-this-test-${name}`;

export const DELETE_DATABASE = 'BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT';

export async function tenantCluster(t: Scope, options: MemberOptions = {}): Promise<TestCluster> {
  const http = { address: '127.0.0.1:0', tokens: NAMES.map(tokenOf) };
  const cluster = await TestCluster.start(t, 1, {
    secret: createSecret(),
    http,
    archive: temporaryDirectory(t),
    ...options,
  });
  await cluster.admin.enforcePermissions(true);
  return cluster;
}

/** A client with both an HTTP token and a key. */
export class Tenant {
  readonly token: string;
  readonly secret: string;
  readonly headers: Readonly<Record<string, string>>;
  /** The member that receives the requests. */
  member: Member;
  readonly #net: Pick<Net, 'connect'>;
  readonly #cluster: TestCluster;
  readonly #identities: readonly string[];

  constructor(cluster: TestCluster, name: (typeof NAMES)[number]) {
    this.#cluster = cluster;
    this.member = cluster.members[0]!;
    this.token = tokenOf(name);
    this.headers = { authorization: `Bearer ${this.token}` };
    this.secret = issueClientFile(parseSecretFile(cluster.secret!, 'the test'), name).text;
    this.#net = createClientHost(nodejsHost(), { secret: this.secret }).net;
    this.#identities = [
      /key:[0-9a-f]{64}/.exec(this.secret)![0],
      `token:${createHash('sha256').update(this.token).digest('hex')}`,
    ];
  }

  async grant(right: Permission, database?: string): Promise<this> {
    for (const client of this.#identities) await this.#cluster.admin.grant({ client, right, database });
    return this;
  }

  async revoke(): Promise<void> {
    for (const client of this.#identities) await this.#cluster.admin.revoke({ client });
  }

  /** Resolves with the status, headers and body. */
  async http(path: string, body?: object, method: string = body ? 'POST' : 'GET'): Promise<string> {
    const question = { method, headers: this.headers, ...(body && { body: JSON.stringify(body) }) };
    const { status, headers, text } = await ask(this.member.node.httpAddress!, path, question);
    return `${status} ${JSON.stringify(headers)}\n${text}`;
  }

  /** Sends requests on a new connection. Resolves once `count` messages have arrived, or the server has closed it. */
  async wire(requests: readonly WireRequest[], count: number = requests.length): Promise<string> {
    const attach = await this.#net.connect(this.member.address, 30_000);
    let bytes = Buffer.alloc(0);
    let done: () => void;
    const finished = new Promise<void>(resolve => (done = resolve));
    const connection = attach({
      received(more) {
        bytes = Buffer.concat([bytes, more]);
        if (countMessages(bytes) >= count) done();
      },
      drained() {},
      ended: () => done(),
      closed: () => done(),
    });
    connection.send(Buffer.concat([words(protocolVersion.current), encoded(...requests)]));
    await within(finished, `responses to ${requests.map(({ kind }) => kind).join()}`).finally(() =>
      connection.destroy(),
    );
    return bytes.toString('latin1');
  }
}

function countMessages(bytes: Buffer): number {
  for (let [count, end] = [0, 0]; ; count++) {
    if (end + 8 > bytes.length) return count;
    end += 8 + 8 * bytes.readUInt32LE(end);
    if (end > bytes.length) return count;
  }
}
