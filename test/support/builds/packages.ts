/** Third-party packages for the tests in `test/interop`. They are installed in a separate directory, and only for these tests. */

import assert from 'node:assert/strict';
import { cpSync, existsSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { run } from '../child.ts';
import { blocksOf } from '../docs/readme.ts';
import { ROOT, RUNTIME_PARTS } from '../paths.ts';
import { temporaryDirectory, type Scope } from '../temporary.ts';

/** The directory with the third-party clients and the programs that use them. */
export const CLIENTS: string = path.join(ROOT, 'test/interop/clients');

/** The directories of Prisma's packages, in `clients/node_modules`: the current version, and the oldest supported one. */
export const PRISMA = '@prisma';
export const OLDEST_PRISMA = 'prisma-oldest/node_modules/@prisma';

/** Returns how Node.js generates a client from the project's `schema.prisma`, with the Prisma of one of these directories. */
export function prismaGenerateCommand(project: string, installed: string): { args: string[]; env: NodeJS.ProcessEnv } {
  // Generating needs no schema engine. These variables keep Prisma from downloading it, and from checking for updates.
  const env = { ...process.env, PRISMA_SCHEMA_ENGINE_BINARY: process.execPath, CHECKPOINT_DISABLE: '1' };
  const script = path.join(CLIENTS, 'node_modules', installed, '../prisma/build/index.js');
  return { args: [script, 'generate', '--schema', path.join(project, 'schema.prisma')], env };
}

export async function runPrismaGenerate(scope: Scope, project: string, installed: string): Promise<void> {
  const { args, env } = prismaGenerateCommand(project, installed);
  const { code, stderr } = await run(scope, process.execPath, args, { cwd: project, env, deadlineMs: 120_000 });
  assert.equal(code, 0, stderr);
}

/** Installs this package in a project as a copy. Through a link, its imports would resolve to this repository's `node_modules`. */
function copyPackageInto(project: string): void {
  for (const part of [...RUNTIME_PARTS, 'dist/types']) {
    cpSync(path.join(ROOT, part), path.join(project, 'node_modules/dqlite-node', part), { recursive: true });
  }
}

/**
 * Creates a project with this package, the named directories of `clients/node_modules`, and copies of files in `clients`.
 * Returns its directory.
 */
export function projectWith(scope: Scope, packages: Readonly<Record<string, string>>, files: string[]): string {
  const project = temporaryDirectory(scope);
  const modules = path.join(project, 'node_modules');
  copyPackageInto(project);
  for (const [name, installed] of Object.entries(packages)) {
    symlinkSync(path.join(CLIENTS, 'node_modules', installed), path.join(modules, name));
  }
  for (const file of files) cpSync(path.join(CLIENTS, file), path.join(project, file));
  return project;
}

/**
 * Makes a project from a directory of `clients`, with a copy of this package. It is inside `clients`, where it finds the
 * other packages without symbolic links, which Turbopack does not follow out of a project.
 */
export function projectFrom(scope: Scope, name: string): string {
  const project = mkdtempSync(path.join(CLIENTS, 'tmp-'));
  scope.after(() => rmSync(project, { recursive: true, force: true, maxRetries: 10 }));
  cpSync(path.join(CLIENTS, name), project, { recursive: true });
  writeFileSync(path.join(project, 'package.json'), '{ "private": true }');
  // Otherwise Next.js finds this repository's tsconfig.json, whose paths lead to the sources.
  writeFileSync(path.join(project, 'jsconfig.json'), '{}');
  copyPackageInto(project);
  return project;
}

/** Writes a guide's examples into a project, if their first line is a comment with a file name. */
export function writeExamples(project: string, guide: string): void {
  for (const { text } of blocksOf(guide)) {
    const name = /^\/\/ (\S+\.(?:m?js|ts))\n/.exec(text)?.[1];
    if (name === undefined) continue;
    mkdirSync(path.dirname(path.join(project, name)), { recursive: true });
    writeFileSync(path.join(project, name), text);
  }
}

/** Loads a package. Its types are unavailable when this project is compiled, so the caller declares what it uses. */
export async function load<Exports>(name: string): Promise<Exports> {
  if (!existsSync(path.join(CLIENTS, 'node_modules'))) {
    throw new Error('the clients are not installed: npm ci --ignore-scripts --prefix test/interop/clients');
  }
  const file = createRequire(path.join(CLIENTS, 'package.json')).resolve(name);
  return (await import(pathToFileURL(file).href)) as Exports;
}

/** The part of `@libsql/client` that the tests use. */
export interface Libsql {
  createClient(options: {
    url: string;
    authToken?: string;
    intMode?: 'bigint';
    fetch?: (request: Request) => Promise<Response>;
  }): LibsqlClient;
}

type Statement =
  | string
  | { readonly sql: string; readonly args: readonly unknown[] | Readonly<Record<string, unknown>> };

interface ResultSet {
  readonly columns: readonly string[];
  readonly columnTypes: readonly string[];
  readonly rows: readonly (Readonly<Record<string, unknown>> & ArrayLike<unknown>)[];
  readonly rowsAffected: number;
  readonly lastInsertRowid: bigint | undefined;
}

interface Executor {
  execute(statement: Statement): Promise<ResultSet>;
  executeMultiple(sql: string): Promise<void>;
}

export interface LibsqlClient extends Executor {
  batch(statements: readonly Statement[], mode: 'read' | 'write' | 'deferred'): Promise<ResultSet[]>;
  transaction(
    mode: 'read' | 'write' | 'deferred',
  ): Promise<Executor & { commit(): Promise<void>; rollback(): Promise<void>; close(): void }>;
  migrate(statements: readonly Statement[]): Promise<ResultSet[]>;
  close(): void;
}
