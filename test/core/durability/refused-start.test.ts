/** A node that refuses to start leaves its directory unchanged. */

import assert from 'node:assert/strict';
import fs from 'node:fs';
import net from 'node:net';
import path from 'node:path';
import { after, before, test } from 'node:test';
import os from 'node:os';
import { createSecret, nodejsHost } from '../../../src/base/host/index.ts';
import { Node, type NodeOptions } from '../../../src/node/index.ts';
// oxlint-disable-next-line import/no-unassigned-import -- it makes a crash of the node fail the test
import '../../support/crashes.ts';

const PAGED = { flushBytes: 32_768 };
const SECRET = createSecret();
const root = fs.mkdtempSync(path.join(os.tmpdir(), 'refused-start-'));
const occupied = net.createServer();
/** The node listens on `bind`. Its address is only its name. */
const BASE = { bind: '127.0.0.1:0', thread: false, stderrLevel: 'fatal' } as const;
const taken = (): string => `127.0.0.1:${(occupied.address() as net.AddressInfo).port}`;

/** Directories as a killed node leaves them, so that a successful start would change them. */
const SOURCES = ['root files', 'whole snapshots', 'whole snapshots and unused pages'] as const;

async function prepare(name: string, engine: NodeOptions['engine']): Promise<void> {
  const directory = path.join(root, 'running');
  const options = { ...BASE, address: taken(), directory, engine, secret: SECRET, snapshotTrailing: 0 };
  const write = async (node: Node): Promise<void> => {
    const db = await node.connect('a');
    await db.exec('CREATE TABLE IF NOT EXISTS t (a); INSERT INTO t VALUES (randomblob(200000))');
  };
  const first = await Node.start({ ...options, snapshotThreshold: 1 });
  await write(first);
  await first.close();
  await using second = await Node.start(options);
  await write(second);
  fs.cpSync(directory, path.join(root, name), {
    recursive: true,
    filter: file => !/lock|\.new$/.test(path.basename(file)),
  });
  fs.writeFileSync(path.join(root, name, 'tmp-leftover'), 'x');
}

before(async () => {
  await new Promise<void>(resolve => occupied.listen(0, '127.0.0.1', resolve));
  await prepare(SOURCES[0], PAGED);
  fs.rmSync(path.join(root, 'running'), { recursive: true });
  await prepare(SOURCES[1], {});
  fs.cpSync(path.join(root, SOURCES[1]), path.join(root, SOURCES[2]), { recursive: true });
  fs.writeFileSync(path.join(root, SOURCES[2], 'pages'), Buffer.alloc(8192, 1));
});

after(() => {
  occupied.close();
  fs.rmSync(root, { recursive: true });
});

function contentOf(directory: string): Map<string, string> {
  const names = fs.readdirSync(directory).filter(name => !name.includes('lock'));
  return new Map(names.map(name => [name, fs.readFileSync(path.join(directory, name), 'base64')]));
}

/** Overwrites some bytes of all matching files. */
const damage = (pattern: RegExp, offset: number) => (directory: string) => {
  for (const name of fs.readdirSync(directory).filter(other => pattern.test(other))) {
    const bytes = fs.readFileSync(path.join(directory, name));
    fs.writeFileSync(path.join(directory, name), bytes.fill(0xee, bytes.length + offset, bytes.length + offset + 8));
  }
};
const put = (name: string, text: string) => (directory: string) => fs.writeFileSync(path.join(directory, name), text);

interface Refusal {
  readonly message: RegExp;
  readonly change?: (directory: string) => void;
  readonly options?: () => Partial<NodeOptions>;
}

const REFUSALS: Readonly<Record<string, Refusal>> = {
  'damaged snapshots': { message: /snapshot-/, change: damage(/^snapshot-[\d-]+$/, -8) },
  'damaged .meta files': { message: /\.meta/, change: damage(/\.meta$/, -16) },
  'damaged metadata': { message: /metadata/, change: damage(/^metadata/, -32) },
  'a gap in the log': { message: /missing/, change: put('0000000000000900-0000000000000901', 'x') },
  'an unfinished restore': { message: /incomplete restore/, change: put('dqlite-node-unfinished', '') },
  'a damaged id file': { message: /does not identify/, change: put('dqlite-node-id', '?') },
  'the info.yaml of another node': { message: /info\.yaml/, change: put('info.yaml', 'Address: other.invalid:1\n') },
  'another id': { message: /belongs to node 1/, options: () => ({ id: 7n }) },
  'another address': { message: /belongs to node 1/, options: () => ({ address: 'other.invalid:1' }) },
  'the `new` option': { message: /already belongs/, options: () => ({ id: 7n, new: true }) },
  'a missing secret': { message: /was encrypted/, options: () => ({ secret: undefined }) },
  'an invalid certificate': {
    message: /certificate/,
    options: () => ({ secret: undefined, tls: { cert: 'x', key: 'x', ca: 'x' } }),
  },
  'an address in use': { message: /in use/, options: () => ({ bind: taken() }) },
  'an HTTP address in use': { message: /HTTP cannot listen/, options: () => ({ http: { address: taken() } }) },
  'an invalid HTTP certificate': {
    message: /HTTP certificate/,
    options: () => ({ http: { address: '127.0.0.1:0', cert: 'x', key: 'x' } }),
  },
  'an invalid archive location': { message: /archive location/, options: () => ({ archive: { to: 'nothing:x' } }) },
};

function copyOf(source: string): string {
  const directory = fs.mkdtempSync(path.join(root, 'copy-'));
  fs.cpSync(path.join(root, source), directory, { recursive: true });
  return directory;
}

// With these limits, startup converts the full snapshots into the page file.
const start = (directory: string, options?: Partial<NodeOptions>): Promise<Node> =>
  Node.start({ ...BASE, address: taken(), directory, engine: PAGED, secret: SECRET, ...options });

async function assertRefused(directory: string, message: RegExp, options?: Partial<NodeOptions>): Promise<void> {
  const content = contentOf(directory);
  await assert.rejects(async () => (await start(directory, options)).close(), { message });
  assert.deepEqual(contentOf(directory), content);
}

for (const [what, { message, change, options }] of Object.entries(REFUSALS)) {
  test(`a startup that fails because of ${what} leaves the directory unchanged`, async () => {
    for (const source of SOURCES) {
      const directory = copyOf(source);
      change?.(directory);
      await assertRefused(directory, message, options?.());
    }
  });
}

test('a startup that fails on the directory lock changes nothing, and the next startup succeeds', async () => {
  for (const source of SOURCES) {
    const directory = copyOf(source);
    const lock = await nodejsHost().files.lock(directory);
    await assertRefused(directory, /in use/).finally(() => lock.release());
    await (await start(directory)).close();
    assert.notDeepEqual(contentOf(directory), contentOf(path.join(root, source)));
  }
});

test("another program's unreadable link in the directory does not prevent a start", async () => {
  const directory = path.join(root, 'with-link');
  fs.mkdirSync(directory);
  fs.symlinkSync('loop', path.join(directory, 'loop'));
  const node = await Node.start({ ...BASE, address: taken(), directory, secret: SECRET });
  await node.close();
  assert.equal(fs.readlinkSync(path.join(directory, 'loop')), 'loop');
});
