/** A machine that runs small applications under `dqlite-node/register`. */

import fs from 'node:fs';
import path from 'node:path';
import Database from '../../src/drivers/sync/index.ts';
import { Child } from '../support/child.ts';
import { MAIN, ROOT } from '../support/paths.ts';
import { temporaryDirectory, type Scope } from '../support/temporary.ts';

/** Stands in for the native package, which is not a dependency of this project. */
const REAL_DRIVER = `
  module.exports = class { constructor(file) { this.file = file; } prepare() { return 'real'; } };
  module.exports.SqliteError = class extends Error {};`;

export class Machine {
  readonly directory: string;
  readonly file: string;
  readonly #scope: Scope;
  readonly #env: NodeJS.ProcessEnv;

  constructor(scope: Scope, address: string, env: NodeJS.ProcessEnv = {}) {
    this.#scope = scope;
    this.directory = fs.realpathSync(temporaryDirectory(scope));
    this.file = this.at('data/app.db');
    this.#env = { ...process.env, DQLITE_ADDRESS: address, DQLITE_REPLICATE: 'data/app.db', ...env };
    fs.mkdirSync(this.at('data'));
    this.install('better-sqlite3', REAL_DRIVER);
    fs.symlinkSync(ROOT, this.at('node_modules/dqlite-node'));
  }

  at(file: string): string {
    return path.join(this.directory, file);
  }

  install(name: string, source: string): void {
    fs.mkdirSync(this.at(`node_modules/${name}`), { recursive: true });
    fs.writeFileSync(this.at(`node_modules/${name}/index.js`), source);
  }

  /** Runs an ES module in which `fs`, `assert`, `require` and better-sqlite3's `Database` are defined. */
  start(source: string, env: NodeJS.ProcessEnv = {}, options: readonly string[] = []): Child {
    const imports = `import fs from 'node:fs'; import assert from 'node:assert/strict'; import Database from 'better-sqlite3';
      const require = process.getBuiltinModule('module').createRequire(import.meta.url);`;
    fs.writeFileSync(this.at('app.mjs'), `${imports}\n${source}`);
    return this.#node([...options, '--import', 'dqlite-node/register', 'app.mjs'], env);
  }

  /** Runs the command line in the application's environment. */
  command(args: readonly string[]): Child {
    return this.#node([MAIN, ...args], { NODE_OPTIONS: '--import dqlite-node/register' });
  }

  #node(args: readonly string[], env: NodeJS.ProcessEnv): Child {
    return new Child(this.#scope, process.execPath, args, { cwd: this.directory, env: { ...this.#env, ...env } });
  }
}

/** Resolves with the output of an application, which must end with this exit code. */
export async function outputOf(child: Child, expected = 0): Promise<string> {
  const { code } = await child.end(120_000);
  if (code !== expected) throw new Error(`the application ended with ${code}:\n${child.stdout}${child.stderr}`);
  return child.stdout + child.stderr;
}

/** Returns an SQLite file whose table `t` has these values. */
export function fileWith(...values: readonly string[]): Uint8Array {
  const db = new Database(':memory:').exec('CREATE TABLE t (a)');
  for (const value of values) db.prepare('INSERT INTO t VALUES (?)').run(value);
  return db.serialize();
}

/** Returns the first column of a query on an SQLite file. */
export function valuesIn(file: string, sql = 'SELECT a FROM t'): unknown[] {
  const db = new Database(fs.readFileSync(file));
  try {
    return db.prepare(sql).pluck().all();
  } finally {
    db.close();
  }
}
