/** A node with an archive, and a browser that may use its console. */

import { execFileSync } from 'node:child_process';
import { mkdirSync, readdirSync, rmSync } from 'node:fs';
import path from 'node:path';
import { test, type TestContext } from 'node:test';
import type { Client } from '../../../src/client/index.ts';
import type { Node } from '../../../src/node/index.ts';
import { FakeS3 } from '../archive/fake-s3.ts';
import { TestCluster, type MemberOptions } from '../cluster/cluster.ts';
import { temporaryDirectory } from '../temporary.ts';
import { until } from '../wait.ts';
import { Page } from './browser.ts';
import { certificate } from './certificate.ts';
import { HTTP, options } from './console.ts';

const SETUPS = ['HTTP and a directory', 'HTTPS with a client certificate', 'an S3 archive'] as const;
type Setup = (typeof SETUPS)[number];

export interface Scene {
  readonly page: Page;
  readonly node: Node;
  readonly cluster: TestCluster;
  /** A client of the database `shop`. */
  readonly db: Client;
  readonly visit: (link: string) => Promise<void>;
  /** Runs SQL and waits for the archive, which also puts each write into its own log entry. */
  readonly write: (sql: string) => Promise<void>;
  readonly emptyArchive: () => void;
}

/** Runs a test once for each setup. */
export function consoleTest(name: string, body: (scene: Scene, t: TestContext) => Promise<void>): void {
  for (const setup of SETUPS)
    void test(`${name}, with ${setup}`, options, async t => body(await openScene(t, setup), t));
}

async function openScene(t: TestContext, setup: Setup): Promise<Scene> {
  const { archive, emptyArchive } = await (setup === 'an S3 archive' ? s3Archive(t) : directoryArchive(t));
  const secure = setup === 'HTTPS with a client certificate' ? certificates(t) : undefined;
  const cluster = await TestCluster.start(t, 1, { archive, http: { ...HTTP.http, ...secure?.http } });
  const { node } = cluster.members[0]!;
  const page = await Page.open(t, secure?.home);
  const db = await cluster.client('shop');
  const write = async (sql: string): Promise<void> => {
    await db.exec(sql);
    const entry = Number((await db.token()).split(/[-_]/)[1]);
    await until(async () => (await node.status()).archive!.entry! >= entry, 'the write is archived', 60_000);
  };
  const visit = (link: string): Promise<void> =>
    page.visit(`${secure ? 'https' : 'http'}://${node.httpAddress}/${link}`);
  return { page, node, cluster, db, visit, write, emptyArchive };
}

type Archive = Pick<MemberOptions, 'archive'> & Pick<Scene, 'emptyArchive'>;

async function s3Archive(t: TestContext): Promise<Archive> {
  const s3 = await FakeS3.start(t);
  const archive = { to: 's3://bucket/backup', endpoint: s3.endpoint, keys: { id: 'id', secret: 'secret' } };
  return { archive, emptyArchive: () => s3.objects.clear() };
}

async function directoryArchive(t: TestContext): Promise<Archive> {
  const archive = temporaryDirectory(t);
  const emptyArchive = (): void => {
    for (const name of readdirSync(archive)) rmSync(path.join(archive, name), { recursive: true });
  };
  return { archive, emptyArchive };
}

/** Returns the node's options, and a home directory whose NSS database trusts the node and holds the client's key. */
function certificates(t: TestContext): { readonly http: object; readonly home: string } {
  const home = temporaryDirectory(t);
  const [server, client] = ['server', 'client'].map(name => certificate(home, name));
  const run = (command: string): unknown => execFileSync('sh', ['-c', command], { cwd: home, stdio: 'pipe' });
  mkdirSync(path.join(home, '.pki/nssdb'), { recursive: true });
  run('certutil -d sql:.pki/nssdb -N --empty-password');
  run('certutil -d sql:.pki/nssdb -A -t P,, -n server -i server.pem');
  run('openssl pkcs12 -export -in client.pem -inkey client.key -passout pass: -out client.p12');
  run('pk12util -d sql:.pki/nssdb -i client.p12 -W ""');
  return { http: { ...server, clientCa: client!.cert }, home };
}
