/**
 * The architecture as a test: which room of `src` may import which (docs/internals/architecture.md), and what pure rooms may not
 * use. A room is a folder, or a nested folder with a line of its own in the table. Tests may
 * import anything.
 */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { MUTANTS } from './stress/mutants.ts';

const SOURCE = fileURLToPath(new URL('../../src', import.meta.url));

interface Layer {
  /** Rooms that may be imported. `x:types` allows `import type` only. */
  readonly may: readonly string[];
  /** No time, randomness, promises, Node: the core is deterministic and synchronous. */
  readonly pure?: true;
  readonly packages?: readonly string[];
  /** Reaches the operating system itself. */
  readonly node?: true;
  /** Every file may be imported; other rooms are entered through their index.ts. */
  readonly open?: true;
}

const LAYERS: Readonly<Record<string, Layer>> = {
  lib: { may: [], pure: true, open: true },
  'lib/sql': { may: [], pure: true, open: true },
  host: { may: ['lib'], node: true, packages: ['aws4'] },
  lease: { may: ['lib'], pure: true },
  raft: { may: ['lib'], pure: true },
  'protocol/client': { may: ['lib'], pure: true },
  'protocol/peer': { may: ['lib', 'protocol/disk', 'raft'], pure: true },
  'protocol/disk': { may: ['lib', 'raft'], pure: true },
  log: { may: ['lib', 'host', 'pages', 'protocol/disk', 'raft'] },
  pages: { may: ['lib'], pure: true },
  'row-diff': { may: ['lib', 'lib/sql', 'pages'], pure: true },
  sqlite: { may: ['lib', 'lib/sql', 'host:types', 'pages', 'sqlite/internals'] },
  'sqlite/internals': { may: ['lib', 'host'], node: true, open: true },
  local: { may: ['lib', 'host', 'pages', 'sqlite'] },
  archive: {
    may: ['lib', 'host', 'pages', 'raft:types', 'protocol/disk', 'log:types', 'client:types', 'cluster:types'],
  },
  engine: {
    may: [
      'lib',
      'lib/sql',
      'lease',
      'host:types',
      'protocol/client:types',
      'protocol/disk',
      'pages',
      'sqlite',
      'engine/text',
      'engine/rows',
      'engine/runners',
      'engine/database',
      'engine/live',
      'engine/session',
      'engine/upkeep',
    ],
  },
  'engine/text': {
    may: ['lib', 'lib/sql', 'pages', 'sqlite', 'engine', 'engine/session:types'],
  },
  'engine/rows': { may: ['lib', 'lib/sql:types', 'protocol/client', 'sqlite', 'engine', 'engine/runners:types'] },
  'engine/runners': {
    may: [
      'lib',
      'lib/sql:types',
      'host:types',
      'protocol/client',
      'pages',
      'sqlite',
      'engine',
      'engine/text',
      'engine/rows',
      'engine/database',
    ],
  },
  'engine/database': {
    may: [
      'lib',
      'host:types',
      'protocol/client',
      'protocol/disk',
      'pages',
      'sqlite',
      'engine',
      'engine/text',
      'engine/rows',
      'engine/runners:types',
    ],
  },
  'engine/session': {
    may: [
      'lib',
      'lib/sql',
      'lease:types',
      'protocol/client:types',
      'sqlite',
      'engine',
      'engine/text',
      'engine/rows',
      'engine/runners',
      'engine/database',
      'pages',
    ],
  },
  'engine/live': {
    may: [
      'lib',
      'lib/sql',
      'host:types',
      'protocol/client',
      'pages',
      'sqlite',
      'engine',
      'engine/text',
      'engine/rows',
      'engine/runners',
      'engine/database',
    ],
  },
  'engine/upkeep': { may: ['host:types', 'pages:types', 'sqlite', 'engine:types'] },
  feed: { may: ['lib', 'lib/sql', 'host:types', 'pages', 'row-diff', 'engine'] },
  multiplex: { may: ['lib', 'host:types'] },
  server: {
    may: [
      'lib',
      'lease',
      'host:types',
      'multiplex',
      'protocol/client',
      'protocol/disk',
      'pages',
      'engine',
      'feed',
      'raft:types',
    ],
  },
  'http/console': { may: [], node: true },
  http: {
    may: ['http/console', 'coordination', 'lib', 'lib/sql', 'host', 'protocol/client', 'engine', 'feed', 'server'],
    packages: ['ws'],
    node: true,
  },
  peers: { may: ['lib', 'host:types', 'protocol/client', 'protocol/peer', 'raft'] },
  coordination: { may: ['lib', 'lib/sql'], node: true },
  client: { may: ['coordination', 'lib', 'lib/sql', 'host', 'multiplex', 'protocol/client'] },
  drivers: { may: ['client'] },
  'drivers/drizzle': {
    may: ['lib', 'client', 'drivers'],
    packages: ['drizzle-orm', 'drizzle-orm/batch', 'drizzle-orm/sqlite-core', 'drizzle-orm/sqlite-proxy'],
  },
  'drivers/socket.io': { may: ['client', 'coordination', 'host'], packages: ['socket.io-adapter'], node: true },
  'drivers/kysely': { may: ['lib/sql', 'client', 'drivers'], packages: ['kysely'] },
  'drivers/prisma': { may: ['client', 'drivers'], packages: ['@prisma/driver-adapter-utils'] },
  cluster: { may: ['lib', 'lease:types', 'host:types', 'client'] },
  replica: { may: ['lib', 'host', 'pages', 'engine', 'raft', 'log', 'peers', 'cluster:types'] },
  node: {
    may: [
      'lib',
      'lease',
      'host',
      'engine',
      'feed',
      'local',
      'raft',
      'log',
      'archive',
      'peers',
      'replica',
      'server',
      'client',
      'cluster',
      'http',
      'admin',
    ],
  },
  'node/testing': { may: ['lib', 'host', 'client', 'node'], node: true },
  sync: {
    may: [
      'lib',
      'lib/sql',
      'host',
      'local',
      'node',
      'client',
      'pages',
      'sqlite',
      'sqlite/internals',
      'engine',
      'admin',
    ],
    node: true,
  },
  supervisor: { may: ['lib', 'lease', 'host', 'client'], node: true },
  register: { may: ['lib', 'lib/sql', 'lease:types', 'host', 'client', 'admin', 'admin/source', 'sync'], node: true },
  'admin/source': { may: ['lib', 'host', 'admin:types'], node: true },
  'thread.ts': { may: ['archive', 'engine', 'host', 'node', 'point-in-time', 'sync'] },
  admin: {
    may: [
      'archive',
      'lib',
      'lib/sql',
      'host',
      'raft',
      'protocol/disk',
      'log',
      'pages',
      'row-diff',
      'sqlite',
      'engine',
      'client',
    ],
  },
  'point-in-time': {
    may: [
      'archive',
      'lib',
      'host',
      'raft:types',
      'pages',
      'row-diff',
      'sqlite',
      'engine',
      'feed',
      'server',
      'client',
      'cluster',
      'node',
      'admin',
    ],
  },
  cli: {
    may: [
      'lib',
      'lease',
      'host',
      'raft:types',
      'node',
      'client',
      'cluster',
      'point-in-time',
      'admin',
      'supervisor',
      'register',
      'admin/source',
      'cli/shell',
    ],
    node: true,
  },
  'cli/shell': { may: ['lib', 'lib/sql', 'host', 'client', 'admin'], node: true, open: true },
  simulation: { may: ['lib', 'host', 'protocol/disk'] },
};

/** The room of a file, both below `src`. */
function roomOf(file: string): string {
  const [first, second] = file.split('/');
  const nested = `${first}/${second}`;
  return nested in LAYERS ? nested : first!;
}

const IMPURE =
  /\b(?:setTimeout|setImmediate|setInterval|queueMicrotask|Promise|async|await|Date|performance|process|Buffer|crypto|Math\.random)\b/;

interface Import {
  readonly target: string;
  readonly typeOnly: boolean;
}

function importsOf(text: string): Import[] {
  const imports: Import[] = [];
  const pattern = /^(?:import|export)\s+(type\s)?[^;]*?from\s+'([^']+)';|^import\s+'([^']+)';|\bimport\('([^']+)'\)/gm;
  for (const match of text.matchAll(pattern)) {
    imports.push({ target: (match[2] ?? match[3] ?? match[4])!, typeOnly: match[1] !== undefined });
  }
  return imports;
}

function withoutComments(text: string): string {
  return text.replaceAll(/\/\*[\s\S]*?\*\/|\/\/.*$|'(?:[^'\\\n]|\\.)*'|`(?:[^`\\]|\\.)*`/gm, '');
}

/** What may be imported of a room beside its index.ts, and by whom: undefined, by all who may import the room. */
const SECOND_EXITS: Readonly<Record<string, readonly string[] | undefined>> = {
  'host/types.ts': undefined,
  'host/anonymous-files.ts': ['node/testing'],
  'host/compile-cache.ts': ['cli'],
  'host/connection-pair.ts': ['node/testing'],
  'host/processes.ts': ['register', 'supervisor'],
  'host/mailbox.ts': ['local', 'node', 'sync'],
  'engine/options.ts': ['node'],
  'engine/local.ts': ['node', 'sync'],
  'http/options.ts': undefined,
  'raft/configuration.ts': undefined,
  'node/node.ts': ['sync'],
  'node/options.ts': ['sync', 'cli'],
  'node/thread/node-thread.ts': ['thread.ts'],
  'point-in-time/internal.ts': ['cli'],
  'point-in-time/past-program.ts': ['thread.ts'],
  'point-in-time/query-program.ts': ['thread.ts'],
  'point-in-time/query-runner-program.ts': ['thread.ts'],
  'sync/thread/sync-thread.ts': ['thread.ts'],
  'sync/libsql/index.ts': ['register'],
  'sync/location.ts': ['register'],
  'sync/sqlite3/cached.ts': ['register'],
  'sync/sqlite3/constants.ts': ['register'],
  'sync/sqlite3/index.ts': ['register'],
  'sync/cluster/environment.ts': ['register'],
  'sync/cluster/node.ts': ['register'],
  'sync/cluster/options.ts': ['register'],
  'sync/cluster/pragmas.ts': ['register'],
  'node/directory/id-file.ts': ['cli'],
  'node/witness.ts': ['cli'],
  'node/directory/restored-identity.ts': ['point-in-time'],
  'client/internal.ts': [
    'node/testing',
    'register',
    'supervisor',
    'cli',
    'cli/shell',
    'cluster',
    'drivers/kysely',
    'drivers/prisma',
    'sync',
    'admin',
  ],
};

function isExit(file: string, importer: string): boolean {
  const room = roomOf(file);
  if (LAYERS[room]?.open === true || file === `${room}/index.ts`) return true;
  // The rooms of one house know each other's files.
  const house = room.split('/', 1).join();
  if (house in LAYERS && importer.split('/', 1).join() === house) return true;
  return file in SECOND_EXITS && SECOND_EXITS[file]?.includes(importer) !== false;
}

/** What is wrong with one file, in words. */
export function breaches(file: string, text: string): string[] {
  const room = roomOf(file);
  const layer = LAYERS[room];
  if (layer === undefined) return [`${file}: no such layer`];
  const found: string[] = [];
  for (const { target, typeOnly } of importsOf(text)) {
    if (target.startsWith('node:')) {
      if (layer.node !== true) found.push(`${file} imports ${target}`);
    } else if (!target.startsWith('.')) {
      if (layer.packages?.includes(target) !== true) found.push(`${file} imports ${target}`);
    } else {
      const imported = path.posix.join(path.posix.dirname(file), target);
      const to = roomOf(imported);
      if (to === room) continue;
      const isTypesOnly = layer.may.includes(`${to}:types`);
      if (!isTypesOnly && !layer.may.includes(to)) found.push(`${file} imports ${target}`);
      else if (isTypesOnly && !typeOnly) found.push(`${file} imports values of ${to}`);
      else if (!isExit(imported, room)) found.push(`${file} imports ${target}, not the exit of ${to}`);
    }
  }
  const impure = layer.pure === true ? IMPURE.exec(withoutComments(text)) : null;
  if (impure !== null) found.push(`${file} uses ${impure[0]}`);
  return found;
}

/** Permissions of the table that no file needs. */
function unusedPermissions(files: ReadonlyMap<string, string>): string[] {
  const needed = new Set<string>();
  for (const [file, text] of files) {
    const room = roomOf(file);
    for (const { target, typeOnly } of importsOf(text)) {
      if (!target.startsWith('.')) {
        needed.add(`${room} ${target.startsWith('node:') ? 'node' : target}`);
        continue;
      }
      const to = roomOf(path.posix.join(path.posix.dirname(file), target));
      needed.add(`${room} ${to}:types`);
      if (!typeOnly) needed.add(`${room} ${to}`);
    }
  }
  return Object.entries(LAYERS).flatMap(([room, { may, packages = [], node }]) =>
    [...may, ...packages, ...(node === true ? ['node'] : [])]
      .map(permission => `${room} ${permission}`)
      .filter(permission => !needed.has(permission)),
  );
}

/** The shortest way from a file back to itself along imports, types included. */
function circleThrough(start: string, imports: ReadonlyMap<string, readonly string[]>): readonly string[] | undefined {
  const ways: string[][] = [[start]];
  const seen = new Set<string>();
  for (const way of ways) {
    for (const next of imports.get(way.at(-1)!) ?? []) {
      if (next === start) return [...way, start];
      if (!seen.has(next)) ways.push([...way, next]);
      seen.add(next);
    }
  }
  return undefined;
}

/** What is wrong with the circles of these files, in words. */
function circles(files: ReadonlyMap<string, string>): string[] {
  const imports = new Map(
    [...files].map(([file, text]) => [
      file,
      importsOf(text).map(({ target }) => path.posix.join(path.posix.dirname(file), target)),
    ]),
  );
  return [...files.keys()].flatMap(file => {
    const circle = circleThrough(file, imports);
    return circle === undefined ? [] : [`imports in a circle: ${circle.join(' -> ')}`];
  });
}

function sources(): Map<string, string> {
  const files = readdirSync(SOURCE, { recursive: true, encoding: 'utf8' })
    .map(file => file.split(path.sep).join('/'))
    .filter(file => file.endsWith('.ts') && !file.includes('.test.'));
  return new Map(files.map(file => [file, readFileSync(path.join(SOURCE, file), 'utf8')]));
}

test('every file keeps to its layer, and every permission is used', () => {
  const files = sources();
  assert.ok(files.size > 50, 'the sources were found');
  assert.deepEqual(
    [...files].flatMap(([file, text]) => breaches(file, text)),
    [],
  );
  assert.deepEqual(unusedPermissions(files), []);
});

test('a function that is longer than .oxlintrc.json allows gives the reason', () => {
  const silent = [...sources()].filter(([, text]) => /oxlint-disable.*max-lines-per-function(?! -- \w+)/.test(text));
  assert.deepEqual(
    silent.map(([file]) => file),
    [],
    'split the function, or write "// oxlint-disable-next-line max-lines-per-function -- " and the reason',
  );
});

test('each bug of test/stress/mutants.ts has its place in the compiled core', () => {
  const misplaced = MUTANTS.filter(({ file, find }) => {
    const compiled = readFileSync(path.join(SOURCE, '../dist/src/raft', `${file}.js`), 'utf8');
    return compiled.split(find).length !== 2;
  });
  assert.deepEqual(misplaced, []);
});

test('no files import each other in a circle, types included', () => {
  assert.deepEqual(circles(sources()), []);
});

test('docs/internals/architecture.md names every room and the files of the core', () => {
  const text = readFileSync(path.join(SOURCE, '../docs/internals/architecture.md'), 'utf8');
  const missing = Object.keys(LAYERS).filter(room => !text.includes(`\n| \`${room}\` |`));
  const core = readdirSync(path.join(SOURCE, 'raft')).filter(file => !file.includes('.test') && file !== 'index.ts');
  missing.push(...core.filter(file => !text.includes(`\`${file}\``) && file !== 'types.ts'));
  assert.deepEqual(missing, []);
});

test('the test of the layers finds circles', () => {
  const files = new Map([
    ['raft/a.ts', "import type { B } from './b.ts';\n"],
    ['raft/b.ts', "export { C } from '../lib/c.ts';\n"],
    ['lib/c.ts', "import {\n  type A,\n} from '../raft/a.ts';\n"],
    ['lib/d.ts', "import '../raft/a.ts';\n"],
  ]);
  assert.deepEqual(circles(files), [
    'imports in a circle: raft/a.ts -> raft/b.ts -> lib/c.ts -> raft/a.ts',
    'imports in a circle: raft/b.ts -> lib/c.ts -> raft/a.ts -> raft/b.ts',
    'imports in a circle: lib/c.ts -> raft/a.ts -> raft/b.ts -> lib/c.ts',
  ]);
});

test('the test of the layers finds forbidden imports', () => {
  assert.equal(breaches('raft/x.ts', "import { Log } from '../log/index.ts';\n").length, 1);
  assert.equal(breaches('raft/x.ts', "import fs from 'node:fs';\n").length, 1);
  assert.equal(breaches('pages/x.ts', 'const now = Date.now();\n').length, 1);
  assert.equal(breaches('pages/x.ts', '// Date is only in this comment\n').length, 0);
  assert.equal(breaches('server/x.ts', "import { nodeHost } from '../host/index.ts';\n").length, 1);
  assert.equal(breaches('server/x.ts', "import type { Clock } from '../host/index.ts';\n").length, 0);
  assert.equal(breaches('engine/x.ts', "import { Nodes } from '../pages/nodes.ts';\n").length, 1);
  assert.equal(breaches('admin/x.ts', "import { Pool } from '../client/pool.ts';\n").length, 1);
  assert.equal(breaches('cli/x.ts', "import { Plan } from '../client/internal.ts';\n").length, 0);
  assert.equal(breaches('simulation/x.ts', "import { Plan } from '../client/internal.ts';\n").length, 1);
  assert.equal(breaches('log/x.ts', "import init from '@sqlite.org/sqlite-wasm';\n").length, 1);
});
