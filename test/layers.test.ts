/** The architecture as a test (docs/internals/architecture.md). Paths are relative to `src`. Tests may import anything. */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { ROOT } from './support/paths.ts';

const SOURCE = path.join(ROOT, 'src');

/** Each layer imports only those before it. `core` and `client` never import each other. */
const LAYERS = ['base', 'protocol', 'core', 'client', 'recovery', 'node', 'drivers', 'supervisor', 'cli', 'thread.ts'];

/** The same rule holds for the files and directories in each of these, and includes type imports. */
const ORDERS: Readonly<Record<string, string>> = {
  core: 'raft disk-format pages row-diff sqlite log peers in-process engine feed server replica',
  'core/engine':
    'failure options replicator response-sink text statistics memory rows runners database settings session granted ' +
    'dedicated-connections maintenance live online-index engine admin warm-up local index',
  client:
    'real types options evidence grants host values tracing parsing transport pool coordination changes query transactions ' +
    'live migrations admin client databases held-lock index internal cluster',
  drivers: 'scopes once live retried-transaction sync drizzle kysely prisma socket.io jobs',
};

const moduleName = (entry: string): string => entry.replace(/\.ts$/, '');

/** Deterministic and synchronous: no clock, randomness or promises. */
const PURE = [
  'base/lib',
  'base/sql',
  'protocol/wire',
  'protocol/lease',
  'core/raft',
  'core/disk-format',
  'core/peers/protocol',
  'core/pages',
  'core/row-diff',
];

/** Only these import Node.js modules and packages. The rest uses `base/host`, so that the simulator can run it. */
const PLATFORM = [
  'base/host',
  'core/sqlite/internals',
  'client/coordination',
  'client/migrations',
  'recovery/source',
  'node/http',
  'node/console',
  'node/embed',
  'node/startup',
  'node/testing',
  'drivers',
  'supervisor',
  'cli',
];

/** These get the host as an argument, so they import only its types. */
const HOST_INJECTED = [
  'protocol',
  'core/peers',
  'core/engine',
  'core/feed',
  'core/server',
  'client/cluster',
  'node/membership',
];

const IMPURE =
  /\b(?:setTimeout|setImmediate|setInterval|queueMicrotask|Promise|async|await|Date|performance|process|Buffer|crypto|Math\.random)\b/;
const COMMENTS_AND_STRINGS = /\/\*[\s\S]*?\*\/|\/\/.*$|'(?:[^'\\\n]|\\.)*'|`(?:[^`\\]|\\.)*`/gm;
const IMPORT =
  /^(?:import|export)\s+(type\s)?[^;]*?from\s+'([^']+)';|^import\s+'([^']+)';|\b(?:import|module: new URL)\('([^']+)'/gm;

const isIn = (file: string, directories: readonly string[]): boolean =>
  directories.some(directory => file.startsWith(`${directory}/`));

/** Includes the programs that the file starts in threads. A `target` that is not `isExternal` is a source file. */
function importsOf(file: string, text: string): { target: string; isExternal: boolean; isTypeOnly: boolean }[] {
  return [...text.matchAll(IMPORT)].map(match => {
    const specifier = (match[2] ?? match[3] ?? match[4])!;
    const isExternal = !specifier.startsWith('.');
    const target = isExternal
      ? specifier
      : path.posix.join(path.posix.dirname(file), specifier).replace(/\.js$/, '.ts');
    return { target, isExternal, isTypeOnly: match[1] !== undefined };
  });
}

function mayImport(file: string, target: string): boolean {
  const [fromLayer, toLayer] = [file.split('/')[0]!, target.split('/')[0]!];
  if (fromLayer === 'client' && toLayer === 'core') return false;
  for (const [directory, order] of Object.entries(ORDERS)) {
    const positionOf = (name: string): number =>
      order.split(' ').indexOf(moduleName(name.slice(directory.length + 1).split('/')[0]!));
    if (isIn(file, [directory]) && isIn(target, [directory]) && positionOf(target) > positionOf(file)) return false;
  }
  return LAYERS.indexOf(toLayer) <= LAYERS.indexOf(fromLayer) && !isIn(target, ['base/simulation']);
}

function violations(file: string, text: string): string[] {
  const found: string[] = [];
  for (const { target, isExternal, isTypeOnly } of importsOf(file, text)) {
    const isAllowed = isExternal
      ? isIn(file, PLATFORM)
      : mayImport(file, target) || (isIn(file, ['base/simulation']) && isIn(target, ['base']));
    const usesHost = isIn(target, ['base/host']) && !isTypeOnly;
    if (!isAllowed || (usesHost && isIn(file, [...PURE, ...HOST_INJECTED]))) found.push(`${file} imports ${target}`);
  }
  const impure = isIn(file, PURE) ? IMPURE.exec(text.replaceAll(COMMENTS_AND_STRINGS, '')) : null;
  if (impure !== null) found.push(`${file} uses ${impure[0]}`);
  return found;
}

/** Returns the shortest import cycle through each file that is part of one. */
function cycles(files: ReadonlyMap<string, string>): string[] {
  const imports = new Map([...files].map(([file, text]) => [file, importsOf(file, text).map(({ target }) => target)]));
  return [...files.keys()].flatMap(start => {
    const chains = [[start]];
    const seen = new Set<string>();
    for (const chain of chains) {
      for (const next of imports.get(chain.at(-1)!) ?? []) {
        if (next === start) return [[...chain, start].join(' -> ')];
        if (!seen.has(next)) chains.push([...chain, next]);
        seen.add(next);
      }
    }
    return [];
  });
}

const filesIn = (directory: string): Map<string, string> =>
  new Map(
    readdirSync(directory, { recursive: true, encoding: 'utf8' })
      .map(file => file.split(path.sep).join('/'))
      .filter(file => file.endsWith('.ts') && !file.includes('.test.'))
      .map(file => [file, readFileSync(path.join(directory, file), 'utf8')]),
  );
const sources = filesIn(SOURCE);

test('src has only the listed layers, and each ordered directory only the listed modules', () => {
  assert.deepEqual(readdirSync(SOURCE).sort(), LAYERS.toSorted());
  for (const [directory, order] of Object.entries(ORDERS)) {
    const entries = readdirSync(path.join(SOURCE, directory)).filter(entry => !entry.includes('.test.'));
    assert.deepEqual(entries.map(moduleName).sort(), order.split(' ').sort());
  }
});

test('every file imports only what its layer may import', () => {
  assert.ok(sources.size > 50, 'the sources were found');
  assert.deepEqual(
    [...sources].flatMap(([file, text]) => violations(file, text)),
    [],
  );
});

test('src has no import cycle, counting type imports and worker thread scripts', () => {
  assert.deepEqual(cycles(sources), []);
});

test('scripts has no import cycle', () => {
  assert.deepEqual(cycles(filesIn(path.join(SOURCE, '../scripts'))), []);
});

test('every function over the length limit in .oxlintrc.json documents the reason', () => {
  const silent = [...sources].filter(([, text]) => /oxlint-disable.*max-lines-per-function(?! -- \w+)/.test(text));
  assert.deepEqual(
    silent.map(([file]) => file),
    [],
    'split the function, or write "// oxlint-disable-next-line max-lines-per-function -- " and the reason',
  );
});

test('no exported type shares its name with another, except in the APIs that imitate other packages', () => {
  const names = [...sources]
    .filter(([file]) => !/^drivers\/(?:sync\/(?:index|libsql\/|(?:better-)?sqlite3\/)|drizzle\/types-1)/.test(file))
    .flatMap(([, text]) => [...new Set(text.match(/(?<=^export (?:abstract )?(?:type|interface|class) )\w+/gm))]);
  assert.ok(names.length > 0);
  assert.deepEqual(
    names.filter((name, i) => names.indexOf(name) !== i),
    [],
  );
});

test('the architecture page names every directory of a layer, and the files of the Raft core', () => {
  const text = readFileSync(path.join(ROOT, 'docs/internals/architecture.md'), 'utf8');
  const modules = new Set([...sources.keys()].flatMap(file => /^[^/]+\/[^/]+(?=\/)/.exec(file) ?? []));
  const raft = [...sources.keys()].flatMap(file => /(?<=^core\/raft\/)(?!index|types).*/.exec(file) ?? []);
  assert.deepEqual(
    [...modules, ...raft].filter(name => !text.includes(`\`${name}\``)),
    [],
  );
});

test('the cycle check finds a cycle through a type import, a re-export and a thread URL', () => {
  const files = new Map([
    ['x/a.ts', "import type { B } from './b.ts';\n"],
    ['x/b.ts', "export { C } from '../y/c.ts';\n"],
    ['y/c.ts', "start({ module: new URL('../x/a.js', import.meta.url).href });\n"],
    ['y/d.ts', "import '../x/a.ts';\n"],
  ]);
  assert.deepEqual(cycles(files), [
    'x/a.ts -> x/b.ts -> y/c.ts -> x/a.ts',
    'x/b.ts -> y/c.ts -> x/a.ts -> x/b.ts',
    'y/c.ts -> x/a.ts -> x/b.ts -> y/c.ts',
  ]);
});

test('the layer check rejects forbidden imports and accepts the others', () => {
  const cases: [file: string, text: string, violations: number][] = [
    ['core/raft/x.ts', "import { Log } from '../log/index.ts';", 1],
    ['core/log/x.ts', "import { Raft } from '../raft/index.ts';", 0],
    ['core/raft/x.ts', "import fs from 'node:fs';", 1],
    ['core/log/x.ts', "import init from '@sqlite.org/sqlite-wasm';", 1],
    ['core/pages/x.ts', 'const now = Date.now();', 1],
    ['core/pages/x.ts', '// Date is only in this comment', 0],
    ['core/server/x.ts', "import { nodejsHost } from '../../base/host/index.ts';", 1],
    ['core/server/x.ts', "import type { Clock } from '../../base/host/index.ts';", 0],
    ['core/server/x.ts', "import type { Client } from '../../client/index.ts';", 1],
    ['client/x.ts', "import type { Engine } from '../core/engine/index.ts';", 1],
    ['recovery/x.ts', "await import('../node/index.ts');", 1],
    ['node/x.ts', "import { World } from '../base/simulation/index.ts';", 1],
    ['core/engine/text/x.ts', "import type { Session } from '../session/session.ts';", 1],
    ['core/engine/session/x.ts', "import { SqlSource } from '../text/sql-text.ts';", 0],
    ['client/transport/x.ts', "import type { Pool } from '../pool/pool.ts';", 1],
    ['drivers/sync/x.ts', "import { markCopy } from '../../supervisor/copies/copy-mark.ts';", 1],
    ['cli/x.ts', "import { Plan } from '../client/internal.ts';", 0],
  ];
  for (const [file, text, count] of cases) assert.equal(violations(file, text).length, count, `${file}: ${text}`);
});

test('only the listed files write to stdout or stderr directly, because names must be escaped (cli/print.ts)', () => {
  const writers = [...sources].filter(([, text]) => /\bstd(?:out|err)\.write\(|\bwriteSync\([12],/.test(text));
  assert.deepEqual(writers.map(([file]) => file).sort(), [
    'base/host/stderr-logger.ts',
    'base/host/terminate.ts',
    'cli/match.ts',
    'cli/progress.ts',
    'cli/secret.ts',
    'cli/shell/io.ts',
    'cli/sql.ts',
    'supervisor/hook/print.ts',
  ]);
});
