/**
 * The package as users get it: its contents, the results of publint and attw, its types under several compilers, and
 * what its client loads.
 */

import assert from 'node:assert/strict';
import {
  cpSync,
  existsSync,
  mkdirSync,
  readFileSync,
  readdirSync,
  renameSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import path from 'node:path';
import { after, before, describe, test, type TestContext } from 'node:test';
import { pathToFileURL } from 'node:url';
import { createSecret } from '../../src/base/host/index.ts';
import { modulesIn } from '../support/builds/bundle.ts';
import { run } from '../support/child.ts';
import { ROOT, RUNTIME_PARTS } from '../support/paths.ts';
import { temporaryDirectory, type Scope } from '../support/temporary.ts';

const NAME = 'dqlite-node';
const isWindows = process.platform === 'win32';

function tool(...parts: readonly string[]): string {
  return path.join(ROOT, 'node_modules', ...parts);
}

/** On Windows, npm is a batch file, and tar interprets C: as a host name. */
async function pack(scope: Scope, folder: string, cwd = ROOT): Promise<string> {
  const args = ['pack', '--ignore-scripts', '--pack-destination', folder];
  const npmCli = process.env['npm_execpath'];
  const [program, first] = npmCli === undefined ? ['npm', []] : [process.execPath, [npmCli]];
  const { code, stderr } = await run(scope, program, [...first, ...args], { cwd });
  assert.equal(code, 0, stderr);
  return readdirSync(folder).find(name => name.endsWith('.tgz'))!;
}

/** Uses this checkout's dependencies instead of npm, which would fetch them. */
async function install(scope: Scope, project: string, tarball: string): Promise<string> {
  const extracted = await run(scope, 'tar', ['-xzf', tarball], { cwd: project });
  assert.equal(extracted.code, 0, extracted.stderr);
  const modules = path.join(project, 'node_modules');
  mkdirSync(modules);
  renameSync(path.join(project, 'package'), path.join(modules, NAME));
  for (const dependency of [
    '@exodus',
    '@sqlite.org',
    '@types',
    'undici-types',
    'croner',
    'kysely',
    '@prisma',
    'drizzle-orm',
    'socket.io-adapter',
  ]) {
    symlinkSync(tool(dependency), path.join(modules, dependency), 'junction');
  }
  return path.join(modules, NAME);
}

/** Uses every export of the package, so that every declaration is checked. */
const PROGRAM = `
import { Node, BOOTSTRAP_IDS, type NodeOptions } from 'dqlite-node';
import { connect, administer, sql, DqliteError, type Client } from 'dqlite-node/client';
import { defineQueue } from 'dqlite-node/jobs';
import { DqliteDialect } from 'dqlite-node/kysely';
import { openPast } from 'dqlite-node/past';
import { PrismaDqlite } from 'dqlite-node/prisma';
import Database, { DatabaseSync, type Database as Named } from 'dqlite-node/sync';
import { createTestCluster, createTestDatabase } from 'dqlite-node/testing';
import { Kysely } from 'kysely';
export async function main(options: NodeOptions): Promise<Client> {
  await using node = await Node.start({ ...options, id: BOOTSTRAP_IDS[0]! });
  await using throwaway = await createTestDatabase({ template: await createTestDatabase({ after() {} }) });
  const servers = [node.address, ...throwaway.servers, ...(await createTestCluster({ size: 3 })).servers];
  const db = await connect({ servers, database: 'app.db' });
  await using past = await openPast({ servers, at: new Date(0) });
  await past.undo('app.db', { tables: ['user'] });
  const memory: Database.Database & Named = new Database(':memory:', {} satisfies Named.Options);
  new DatabaseSync(':memory:').exec(String(memory.prepare<[], { a: string }>('SELECT 1 AS a').get()?.a));
  const [user] = await db.sql<{ name: string }>\`SELECT name FROM user WHERE id = \${1} AND \${sql\`true\`}\`;
  const text: string | undefined = user?.name;
  const kysely = new Kysely<{ user: { name: string } }>({ dialect: new DqliteDialect(db) });
  const named: { name: string } | undefined = await kysely.selectFrom('user').selectAll().executeTakeFirst();
  const queue = defineQueue<{ at: Date }>('mail');
  await kysely.transaction().execute(tx => queue.add(tx, { at: new Date() }));
  await queue.work(db, ({ at }, job) => db.transaction(job.complete).then(() => at satisfies string)).stop();
  await defineQueue('digest').add(db);
  // @ts-expect-error
  await queue.add(db, { at: 1 });
  await new PrismaDqlite(() => connect({ servers, database: 'app.db' }), { timestampFormat: 'iso8601' }).connect();
  if (text === undefined || named === undefined) throw new DqliteError('USAGE', String(await administer({ servers }).servers()));
  return db;
}
`;

/** Compiled with skipLibCheck, because Drizzle's declarations have errors, and those of Socket.IO need @types/node. */
const DRIZZLE_PROGRAM = `
import type { Client } from 'dqlite-node/client';
import { drizzle, type DqliteDatabase } from 'dqlite-node/drizzle';
import { defineQueue } from 'dqlite-node/jobs';
import { createAdapter } from 'dqlite-node/socket.io';
import { integer, sqliteTable } from 'drizzle-orm/sqlite-core';
const seat = sqliteTable('seat', { number: integer().primaryKey() });
export const open = (client: Client) => drizzle(client);
export async function main(client: Client): Promise<number | undefined> {
  createAdapter(client, { heartbeatInterval: 1000 });
  const db: DqliteDatabase<{ seat: typeof seat }> = drizzle(client, { schema: { seat } });
  const { rowsAffected }: { rowsAffected: number } = await db.insert(seat).values({ number: 1 });
  await db.transaction(tx => tx.transaction(nested => defineQueue<number>('seat').add(nested, 1)));
  return db.transaction(async tx => (await tx.query.seat.findFirst())?.number, { retries: rowsAffected });
}
`;

/** Declarations are checked too (skipLibCheck is off), with both the strictest and minimal settings. */
const COMPILERS: Readonly<Record<string, object>> = {
  nodenext: { module: 'nodenext' },
  bundler: { module: 'esnext', moduleResolution: 'bundler' },
  'nodenext with @types/node': { module: 'nodenext', types: ['node'] },
  'every strictness': {
    ...{ module: 'nodenext', exactOptionalPropertyTypes: true, noUncheckedIndexedAccess: true },
    ...{ noPropertyAccessFromIndexSignature: true, isolatedModules: true, verbatimModuleSyntax: true },
  },
};

/** Prints the URL of every module that is loaded. */
const TRACER = `import { writeSync } from 'node:fs';
export async function load(url, context, next) { writeSync(1, url + '\\n'); return next(url, context); }`;

/** The directories of `src` and the packages that an import of `specifier` loads. */
async function loadedBy(t: TestContext, project: string, specifier: string): Promise<string[]> {
  const tracer = path.join(project, 'tracer.mjs');
  const program = path.join(project, 'program.mjs');
  writeFileSync(tracer, TRACER);
  const url = JSON.stringify(pathToFileURL(tracer).href);
  writeFileSync(program, `import { register } from 'node:module'; register(${url}); await import('${specifier}');\n`);
  const { code, stdout, stderr } = await run(t, process.execPath, [program], { cwd: project });
  assert.equal(code, 0, stderr);
  const parts = stdout
    .split('\n')
    .filter(line => line.startsWith('file:'))
    .flatMap(line => {
      const name = /\/node_modules\/(@?[^/]+)/.exec(line)?.[1];
      if (name !== 'dqlite-node') return name;
      return modulesIn(new URL(line)).map(module => /^(?:(?:base|core)\/[\w-]+|\w+)/.exec(module)![0]);
    });
  return [...new Set(parts.map(String))].sort();
}

describe('the package', { skip: isWindows && 'needs npm and tar as other systems have them' }, () => {
  const works: (() => void | Promise<void>)[] = [];
  const scope: Scope = { after: work => works.push(work) };
  after(async () => {
    for (const work of works.reverse()) await work();
  });
  let project = '';
  let tarball = '';
  let home = '';
  before(async () => {
    project = temporaryDirectory(scope);
    tarball = path.join(project, await pack(scope, project));
    home = await install(scope, project, tarball);
  });

  test('the package contains exactly the required files', () => {
    const files = readdirSync(home, { recursive: true, encoding: 'utf8' });
    for (const file of [
      'LICENSE',
      'README.md',
      'CHANGELOG.md',
      'SECURITY.md',
      'docs/reference/api.md',
      'docs/reference/api/client.md',
    ])
      assert.ok(files.includes(file), file);
    assert.deepEqual(
      files.filter(file => /\.test\.|simulation|fixtures|tsbuildinfo|\.map$|(?<!\.d)\.ts$/.test(file)),
      [],
    );
    const bundled = readdirSync(path.join(ROOT, 'dist/lib'), { recursive: true, encoding: 'utf8' });
    for (const file of [...RUNTIME_PARTS, ...bundled.map(name => `dist/lib/${name}`)])
      assert.ok(files.includes(file), file);
    assert.deepEqual(
      files.filter(file => /^dist\/src\/.*js$/.test(file) && !RUNTIME_PARTS.includes(file)),
      [],
      'a separate module would be a second copy of its classes',
    );
    const sizes = files.map(file => statSync(path.join(home, file))).filter(stats => stats.isFile());
    const bytes = sizes.reduce((sum, { size }) => sum + size, 0);
    assert.ok(sizes.length < 800 && bytes <= 6.5e6, `${sizes.length} files, ${bytes} bytes`);
  });

  test('files that the recipes create are neither packed nor committed, and every tracked recipe is packed', async t => {
    const copy = temporaryDirectory(t);
    const folders = ['deploy', 'docs', 'examples'];
    const created = [
      'deploy/.env',
      'cluster.secret',
      'deploy/http.token',
      'examples/live/dqlite-data/pages',
      'data/node1/pages',
    ];
    for (const name of [...folders, '.gitignore'])
      cpSync(path.join(ROOT, name), path.join(copy, name), { recursive: true });
    const manifest = JSON.parse(readFileSync(path.join(ROOT, 'package.json'), 'utf8')) as object;
    writeFileSync(path.join(copy, 'package.json'), JSON.stringify({ ...manifest, scripts: {} }));
    for (const file of created) {
      mkdirSync(path.dirname(path.join(copy, file)), { recursive: true });
      writeFileSync(path.join(copy, file), 'secret');
    }
    const linesOf = async (program: string, ...args: string[]): Promise<string[]> =>
      (await run(t, program, args, { cwd: ROOT })).stdout.trim().split('\n').toSorted();
    const packed = await linesOf('tar', '-tzf', path.join(copy, await pack(t, copy, copy)));
    const tracked = await linesOf('git', 'ls-files', 'package.json', ...folders, ':!docs/internals');
    assert.deepEqual(
      packed,
      tracked.map(file => `package/${file}`),
    );
    assert.deepEqual(await linesOf('git', 'check-ignore', ...created), created.toSorted());
  });

  test("the package's type declarations expose no internals", () => {
    const types = path.join(home, 'dist/types');
    const declarations = readdirSync(types, { recursive: true, encoding: 'utf8' }).filter(file => file.endsWith('.ts'));
    const text = declarations.map(file => readFileSync(path.join(types, file), 'utf8')).join('');
    assert.match(text, /class Client /);
    assert.doesNotMatch(
      text,
      /(?:class|interface) (?:Engine|Raft|Pool|Plan|LeaderSession|PageStore|Sqlite|Host|Archive) /,
    );
  });

  test("the package has no links to files outside of it, except to the contributors' pages", () => {
    const documents = readdirSync(home, { recursive: true, encoding: 'utf8' }).filter(file => file.endsWith('.md'));
    assert.ok(documents.length > 5, documents.join());
    for (const document of documents) {
      const markdown = readFileSync(path.join(home, document), 'utf8').replaceAll(/^```[^]*?^```$/gm, '');
      for (const [, file] of markdown.matchAll(/\]\((?!https?:|#)([^)#]+)/g)) {
        if (/\binternals\/|CONTRIBUTING\.md$/.test(file!)) continue;
        assert.ok(existsSync(path.join(home, path.dirname(document), file!)), `${document}: ${file}`);
      }
    }
  });

  test('the package passes publint', async t => {
    const { code, stdout } = await run(t, process.execPath, [tool('publint/src/cli.js'), 'run', tarball, '--strict']);
    assert.equal(code, 0, stdout);
    assert.match(stdout, /All good!/);
  });

  test('the package passes the Are the Types Wrong check', async t => {
    // The CommonJS entry points return the ES modules, so the ES module declarations are correct for them too.
    const rules = ['--profile', 'esm-only', '--ignore-rules', 'false-esm'];
    const args = [tool('@arethetypeswrong/cli/dist/index.js'), tarball, '--no-color', ...rules];
    const { code, stdout } = await run(t, process.execPath, args);
    assert.equal(code, 0, stdout);
    assert.match(stdout, /"dqlite-node\/client"/);
  });

  const compile = async (t: TestContext, name: string, program: string, options: object): Promise<void> => {
    const compilerOptions = { target: 'es2022', types: [], strict: true, noEmit: true, ...options };
    writeFileSync(path.join(project, 'package.json'), '{"type":"module"}');
    writeFileSync(path.join(project, 'program.ts'), program);
    writeFileSync(path.join(project, 'tsconfig.json'), JSON.stringify({ compilerOptions, files: ['program.ts'] }));
    const { code, stdout } = await run(t, process.execPath, [tool('typescript/bin/tsc'), '-p', project]);
    assert.equal(code, 0, `${name}: ${stdout}`);
  };

  test("the package's types work with every supported compiler", async t => {
    for (const [name, options] of Object.entries(COMPILERS)) {
      await compile(t, name, PROGRAM, { skipLibCheck: false, ...options });
      await compile(t, `${name}, Drizzle`, DRIZZLE_PROGRAM, { declaration: true, skipLibCheck: true, ...options });
    }
  });

  test("WebAssembly and Raft are loaded only in a node's thread, never by the client", async t => {
    assert.deepEqual(await loadedBy(t, project, 'dqlite-node/client'), [
      'base/host',
      'base/lib',
      'base/sql',
      'client',
      'protocol',
    ]);
    // Show that this check can fail.
    const inThread = await loadedBy(t, project, './node_modules/dqlite-node/dist/lib/node/thread/node-thread.js');
    const here = await loadedBy(t, project, 'dqlite-node');
    for (const part of ['core/raft', 'core/sqlite']) {
      assert.deepEqual([inThread.includes(part), here.includes(part)], [true, false], part);
    }
  });

  test('the client loads TLS only when it is needed', async t => {
    const program = path.join(project, 'builtins.mjs');
    const isLoaded = "process.moduleLoadList.includes('NativeModule tls')";
    writeFileSync(
      program,
      `import { administer } from 'dqlite-node/client'; const before = ${isLoaded};
      const servers = ['127.0.0.1:1'];
      await administer({ servers, secret: ${JSON.stringify(createSecret())}, acquireTimeoutMs: 1 }).servers().catch(() => {});
      console.log(before, ${isLoaded});`,
    );
    const { stdout, stderr } = await run(t, process.execPath, [program], { cwd: project });
    assert.equal(stdout, 'false true\n', stderr);
  });

  test("the image's command, and each module that the Compose test loads, work in a global installation", async t => {
    const prefix = temporaryDirectory(t);
    const flags = ['--global', '--prefix', prefix, '--prefer-offline', '--no-audit', '--no-fund'];
    const installed = await run(t, 'npm', ['install', ...flags, path.resolve(project, tarball)], {
      deadlineMs: 300_000,
    });
    assert.equal(installed.code, 0, installed.stderr);
    const dockerfile = readFileSync(path.join(ROOT, 'deploy/Dockerfile'), 'utf8').replaceAll('/usr/local', prefix);
    const [program, ...args] = [...dockerfile.matchAll(/^(?:ENTRYPOINT|CMD) (.*)$/gm)].flatMap(
      ([, words]) => JSON.parse(words!) as string[],
    );
    assert.equal(program, 'node');
    assert.match((await run(t, process.execPath, args)).stdout, /dqlite-node serve/);

    const composeTest = readFileSync(path.join(ROOT, 'test/interop/compose.test.ts'), 'utf8');
    const modules = composeTest.match(/node_modules\/dqlite-node\/[\w./-]+/g) ?? [];
    assert.notEqual(modules.length, 0);
    for (const module of [...modules.map(name => `./${name}`), 'dqlite-node/client']) {
      const script = `require(${JSON.stringify(module)})`;
      const { code, stderr } = await run(t, process.execPath, ['-e', script], { cwd: path.join(prefix, 'lib') });
      assert.equal(code, 0, stderr);
    }
  });

  test('the packaged CLI works', async t => {
    const { bin, version } = JSON.parse(readFileSync(path.join(home, 'package.json'), 'utf8')) as {
      bin: Record<string, string>;
      version: string;
    };
    const main = path.join(home, bin[NAME]!);
    const { code, stdout } = await run(t, process.execPath, [main, '--help'], { cwd: project });
    assert.equal(code, 0);
    assert.match(stdout, /dqlite-node serve/);
    assert.equal((await run(t, process.execPath, [main, '--version'])).stdout, `${version}\n`);
    assert.ok(readFileSync(main, 'utf8').startsWith('#!/usr/bin/env node\n'));
  });
});
