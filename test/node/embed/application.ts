/** An application in a child process, which runs the functions that a test sends to it. `embed` keeps its state per thread. */

import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { createSecret } from '../../../src/base/host/index.ts';
import type { embed, EmbeddedDatabase, EmbedOptions } from '../../../src/node/index.ts';
import { Child } from '../../support/child.ts';
import { ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory, type Scope } from '../../support/temporary.ts';

export const ENTRY_POINT: string = pathToFileURL(path.join(ROOT, 'dist/lib/node/index.js')).href;

const PROGRAM = `
import { createInterface } from 'node:readline';
import { embed } from '${ENTRY_POINT}';
const context = { embed, load: url => import(url), database: embed(JSON.parse(process.argv[1])), state: {} };
createInterface({ input: process.stdin }).on('line', async line => {
  const { id, source, argument } = JSON.parse(line);
  const reply = await (async () => (0, eval)(source)(context, argument))().then(
    value => ({ value }),
    ({ code, message, hint }) => ({ error: { code, message, hint } }),
  );
  console.log(id, JSON.stringify(reply));
});
`;

interface Context {
  readonly embed: typeof embed;
  readonly load: (url: string) => Promise<{ embed: typeof embed }>;
  readonly database: EmbeddedDatabase;
  /** Keeps values between calls. */
  readonly state: Record<string, unknown>;
}

export type Variables = Readonly<Record<string, string | undefined>>;

export class Application extends Child {
  #lastId = 0;

  constructor(scope: Scope, cwd: string, variables: Variables, options: Partial<EmbedOptions> = {}, mayCrash = false) {
    const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith('DQLITE_'));
    const env = { ...Object.fromEntries(inherited), ...variables };
    const all = { database: 'app.db', migrations: 'migrations', ...options };
    super(scope, process.execPath, ['--input-type=module', '-e', PROGRAM, JSON.stringify(all)], { cwd, env, mayCrash });
  }

  /** `work` cannot use the test's variables, only `argument`. */
  async run<T, A = undefined>(work: (context: Context, argument: A) => T, argument?: A): Promise<Awaited<T>> {
    const id = `reply-${++this.#lastId}`;
    this.process.stdin.write(`${JSON.stringify({ id, source: String(work), argument })}\n`);
    const { value, error } = JSON.parse((await this.line(new RegExp(`^${id} `))).slice(id.length));
    if (error !== undefined) throw Object.assign(new Error(error.message), error);
    return value;
  }

  start(): Promise<void> {
    return this.run(({ database }) => database.start());
  }

  stop(): Promise<void> {
    return this.run(({ database }) => database.stop());
  }

  query(sql: string): Promise<unknown[]> {
    return this.run(({ database }, text: string) => database.client.query(text), sql);
  }
}

/** A node that was closed has no open log segment. */
export const hasOpenSegment = (directory: string): boolean =>
  readdirSync(directory).some(name => name.startsWith('open-'));

export function addMigration(project: string, name: string, sql: string): void {
  mkdirSync(path.join(project, 'migrations'), { recursive: true });
  writeFileSync(path.join(project, 'migrations', name), sql);
}

/** Returns a project whose migration creates `note (text)`, and the variables of its members. */
export async function createProject(
  scope: Scope,
  memberCount = 1,
): Promise<{ project: string; servers: string[]; secretFile: string; members: Variables[] }> {
  const project = temporaryDirectory(scope);
  addMigration(project, '1_note.sql', 'CREATE TABLE note (text);');
  const secretFile = path.join(project, 'cluster.secret');
  writeFileSync(secretFile, createSecret(), { mode: 0o600 });
  const servers: string[] = [];
  while (servers.length < memberCount) servers.push(`127.0.0.1:${await freePort()}`);
  const members = servers.map((address, i) => ({
    DQLITE_ADDRESS: address,
    DQLITE_JOIN: servers.join(),
    DQLITE_DIRECTORY: path.join(project, `node${i}`),
    DQLITE_SECRET_FILE: secretFile,
  }));
  return { project, servers, secretFile, members };
}
