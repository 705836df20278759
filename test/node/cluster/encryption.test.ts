/** Clusters with a secret: who may connect, and how a running cluster gets its first secret or rotates it. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { connect, DqliteError } from '../../../src/client/index.ts';
import {
  formatClientFile,
  createSecret,
  createClientHost,
  nodejsHost,
  parseSecretFile,
  type Logger,
  type Net,
} from '../../../src/base/host/index.ts';
import { ByteWriter } from '../../../src/base/lib/bytes.ts';
import { Node, type NodeOptions } from '../../../src/node/index.ts';
import { encodeRequest, protocolVersion } from '../../../src/protocol/wire/index.ts';
import { encodeInstallSnapshot, encodeMessage } from '../../../src/core/peers/protocol/index.ts';
import type { RaftEntry, InstallSnapshot, RaftMessage } from '../../../src/core/raft/index.ts';
import { freePort } from '../../support/ports.ts';
import { dqliteNode } from '../../support/cluster/serve.ts';
import { SteadyWriter } from '../../support/cluster/steady-writer.ts';
import { LATENCY_MS } from '../../support/cluster/timing.ts';
import { temporaryDirectory, type Scope } from '../../support/temporary.ts';
import { until } from '../../support/wait.ts';

/** Three nodes of one cluster, each with options of its own. */
class Nodes {
  readonly addresses: readonly string[];
  readonly warnings: string[] = [];
  readonly #folder: string;
  readonly #nodes: (Node | undefined)[] = [];

  private constructor(scope: Scope, ports: readonly number[]) {
    this.#folder = temporaryDirectory(scope);
    this.addresses = ports.map(port => `127.0.0.1:${port}`);
    scope.after(async () => {
      for (const node of this.#nodes) await node?.close();
    });
  }

  static async start(scope: Scope, options: Partial<NodeOptions>): Promise<Nodes> {
    const nodes = new Nodes(scope, [await freePort(), await freePort(), await freePort()]);
    for (const position of [0, 1, 2]) await nodes.restart(position, options);
    await until(() => nodes.each(node => node.role === 'voter'), 'three voters');
    return nodes;
  }

  each(condition: (node: Node) => boolean): boolean {
    return this.#nodes.every(node => node !== undefined && condition(node));
  }

  terms(): readonly unknown[] {
    return this.#nodes.map(node => [node!.leader?.id, node!.configuration]);
  }

  renew(secret: string): void {
    for (const node of this.#nodes) node!.renew({ secret });
  }

  async restart(position: number, options: Partial<NodeOptions>): Promise<void> {
    const old = this.#nodes[position];
    await old?.handover();
    await old?.close();
    const keep = (fields: object, message: string): void =>
      void this.warnings.push(`${message}: ${Object.values(fields).join(' ')}`);
    const logger: Logger = { debug() {}, info() {}, warn: keep, error: keep, fatal: keep };
    this.#nodes[position] = await Node.start({
      address: this.addresses[position]!,
      directory: path.join(this.#folder, String(position)),
      latencyMs: LATENCY_MS,
      logger,
      ...(position === 0 ? { id: 1n } : { join: this.addresses }),
      ...options,
    });
  }
}

const forClients = (secret: string): string => formatClientFile(parseSecretFile(secret, 'the test'));

async function refusal(servers: readonly string[], secret?: string): Promise<string> {
  try {
    const db = await connect({ servers, database: 'x.db', secret, acquireTimeoutMs: 1000 });
    await db.close();
    return 'accepted';
  } catch (error) {
    assert.ok(error instanceof DqliteError, String(error));
    return `${error.message}, hint: ${error.hint}`;
  }
}

const SNAPSHOT: InstallSnapshot = {
  ...{ kind: 'installSnapshot', term: 99, lastIndex: 1000, lastTerm: 99, configurationIndex: 1000 },
  configuration: { servers: [{ id: 9n, address: '127.0.0.1:1', role: 'voter' }] },
};
const ENTRY: RaftEntry = { term: 99, type: 'change', data: new Uint8Array(8) };
/** Every kind of peer message. Each would change the term, the log or the leader if it were accepted. */
const PEER_MESSAGES: readonly Exclude<RaftMessage, InstallSnapshot>[] = [
  ...[true, false].map(preVote => ({
    ...({ kind: 'requestVote', term: 99, candidate: 2n, lastIndex: 1000, lastTerm: 99 } as const),
    ...{ disruptLeader: true, preVote },
  })),
  { kind: 'requestVoteResult', term: 99, granted: true, preVote: false },
  { kind: 'appendEntries', term: 99, previousIndex: 1, previousTerm: 1, commitIndex: 1000, entries: [ENTRY] },
  { kind: 'appendEntriesResult', term: 99, rejected: 0, lastIndex: 1000, features: undefined },
  { kind: 'readProbe', term: 99, number: 1 },
  { kind: 'readProbeResult', term: 99, number: 1, lastIndex: 1000, features: undefined },
  { kind: 'timeoutNow', term: 99, lastIndex: 1000, lastTerm: 99 },
];

/** Impersonates a member and sends bytes as one would. Resolves when the server has closed the connection. */
async function pretend(net: Net, server: string, member: string, message: readonly Uint8Array[]): Promise<void> {
  const hello = new ByteWriter();
  hello.uint64(protocolVersion.current);
  encodeRequest(hello, { kind: 'connect', id: 2n, address: member, cluster: undefined });
  let isOver = false;
  const over = (): void => void (isOver = true);
  const connection = (await net.connect(server, 5000))({ received() {}, drained() {}, ended: over, closed: over });
  for (const bytes of [hello.copy(), ...message]) connection.send(bytes);
  await until(() => isOver, 'the connection is ended');
  connection.destroy();
}

test('a secret authenticates clients and members and distinguishes between them', async t => {
  const secret = createSecret();
  const nodes = await Nodes.start(t, { secret });
  const servers = nodes.addresses;
  const db = await connect({ servers, database: 'x.db', secret: forClients(secret) });
  t.after(() => db.close());
  await db.exec('CREATE TABLE t (x)');
  assert.equal(await refusal(servers, secret), 'accepted', 'the secret of the cluster does for clients too');
  assert.match(await refusal(servers), /this node requires TLS: .*, hint: connect with the cluster secret/);
  assert.match(await refusal(servers, createSecret()), /belongs to a different secret.*, hint: use the secret/);
});

test('member requests from clients or unauthenticated peers are rejected, logged once and have no effect', async t => {
  const secret = createSecret();
  const nodes = await Nodes.start(t, { secret });
  const [leader, member] = nodes.addresses;
  const db = await connect({ servers: nodes.addresses, database: 'x.db', secret });
  t.after(() => db.close());
  await db.exec('CREATE TABLE t (x)');
  const before = nodes.terms();
  const messages = [...PEER_MESSAGES.map(encodeMessage), [encodeInstallSnapshot(SNAPSHOT, 8), new Uint8Array(8)]];
  const senders = { stranger: nodejsHost(), client: createClientHost(nodejsHost(), { secret: forClients(secret) }) };
  for (const [sender, { net }] of Object.entries(senders)) {
    nodes.warnings.length = 0;
    for (const message of messages) await pretend(net, leader!, member!, message);
    const complaints = nodes.warnings.filter(line => line.startsWith('a connection was refused: 127.0.0.1 '));
    // The second sender comes from the same machine within the same minute.
    assert.equal(complaints.length, sender === 'stranger' ? 1 : 0, complaints.join('\n'));
  }
  await db.exec('INSERT INTO t VALUES (1)');
  assert.deepEqual(nodes.terms(), before);
});

test('a cluster enables encryption and then rotates its secret while clients write', async t => {
  const nodes = await Nodes.start(t, {});
  const servers = nodes.addresses;
  const writer = async (database: string, secret?: string): Promise<SteadyWriter> => {
    const db = await connect({ servers, database, secret });
    t.after(() => db.close());
    return SteadyWriter.start(db);
  };
  const before = await writer('before.db');
  const [first, second] = [createSecret(), createSecret()];
  const plainTextUntil = new Date(Date.now() + 3_600_000);
  const secretFile = path.join(temporaryDirectory(t), 'cluster.secret');
  writeFileSync(secretFile, first, { mode: 0o600 });
  for (const position of [0, 1, 2]) {
    await nodes.restart(position, { secret: first, plainTextUntil });
    // The command that an operator uses to wait before the next node. It must work while some nodes do not use TLS yet.
    const isHealthy = async (): Promise<boolean> =>
      (await dqliteNode(t, 'status', '-s', servers.join(), '--secret-file', secretFile)).code === 0;
    await until(isHealthy, `healthy with ${position + 1} encrypted nodes`, 30_000);
  }
  await before.more(1);
  await before.stop();

  const after = await writer('after.db', forClients(first));
  for (const position of [0, 1, 2]) await nodes.restart(position, { secret: first });
  assert.match(await refusal(servers), /this node requires TLS/);
  // Accept both secrets, then present the new one, then remove the old one.
  for (const secret of [first + second, second + first]) nodes.renew(secret);
  await after.more(1);
  await after.stop();
  assert.equal(await refusal(servers, forClients(first + second)), 'accepted');
  nodes.renew(second);
  assert.equal(
    await refusal(servers, forClients(first + second)),
    'accepted',
    'a file made before the lines were swapped',
  );
  assert.match(await refusal(servers, forClients(first)), /a different secret/);
  assert.equal(await refusal(servers, forClients(second)), 'accepted');
});

test('a previously encrypted node does not start without its secret unless explicitly allowed', async t => {
  const options = { address: `127.0.0.1:${await freePort()}`, directory: temporaryDirectory(t) };
  const run = async (more: Partial<NodeOptions>): Promise<void> => (await Node.start({ ...options, ...more })).close();
  await run({});
  await run({ secret: createSecret() });
  await assert.rejects(run({}), {
    code: 'CONFIGURATION',
    message: /its node was encrypted/,
    hint: /the option secretFile/,
  });
  await run({ insecure: true });
  await run({});
});
