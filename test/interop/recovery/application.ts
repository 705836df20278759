/** Controls the process that runs one integration (clients/recovery/application.mjs). */

import assert from 'node:assert/strict';
import { readdirSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { transformSync } from 'esbuild';
import { CLIENTS, projectFrom } from '../../support/builds/packages.ts';
import { Child, run } from '../../support/child.ts';
import type { Scope } from '../../support/temporary.ts';
import type { FaultyCluster } from './cluster.ts';
import type { Integration } from './integrations.ts';

export type Step =
  | { readonly kind: 'insert'; readonly text: string }
  | { readonly kind: 'pause'; readonly untilFile: string }
  | { readonly kind: 'throw' };

export type Order =
  | { readonly kind: 'open'; readonly module: string }
  | { readonly kind: 'read' }
  | { readonly kind: 'write'; readonly texts: readonly string[] }
  | { readonly kind: 'transaction'; readonly steps: readonly Step[] }
  | { readonly kind: 'close' };

export interface Outcome {
  /** The message of the error, if the library has reported one. */
  readonly error?: string;
}

/** As short as the embedded drivers' wait for a leader, which no option shortens. */
const ACQUIRE_TIMEOUT_MS = 5000;

/** Creates the project in which applications run. `packages`: see `Integration`. */
export function createProject(scope: Scope, packages?: string): string {
  const project = projectFrom(scope, 'recovery');
  if (packages !== undefined) {
    const modules = path.join(CLIENTS, packages, 'node_modules');
    for (const name of readdirSync(modules))
      symlinkSync(path.join(modules, name), path.join(project, 'node_modules', name));
  }
  return project;
}

export async function generatePrismaClient(scope: Scope, project: string): Promise<void> {
  const command = [path.join(CLIENTS, 'node_modules/prisma/build/index.js'), 'generate', '--schema', 'schema.prisma'];
  const { code, stderr } = await run(scope, process.execPath, command, { cwd: project, deadlineMs: 120_000 });
  assert.equal(code, 0, stderr);
}

export class Application {
  readonly #integration: Integration;
  readonly #cluster: FaultyCluster;
  readonly #project: string;
  readonly #child: Child;
  #lastId = 0;

  constructor(scope: Scope, integration: Integration, cluster: FaultyCluster, project: string) {
    this.#integration = integration;
    this.#cluster = cluster;
    this.#project = project;
    const { address, directory } = cluster.local;
    const hasHook = integration.hasHook === true;
    const env = {
      ...{ ...process.env, DQLITE_ADDRESS: address, DQLITE_DIRECTORY: directory },
      // Otherwise every process would keep copying the databases of all others.
      ...(hasHook && { DQLITE_REPLICATE: '*.db', DQLITE_FILE_AGE: 'off' }),
    };
    const hook = hasHook ? ['--import', 'dqlite-node/register'] : [];
    this.#child = new Child(scope, process.execPath, [...hook, 'application.mjs'], { cwd: project, env });
  }

  /** Runs the integration's setup code for a database. */
  open(database: string): Promise<Outcome> {
    const { servers, httpAddress } = this.#cluster;
    const url = `http://${httpAddress}/${database}/`;
    const setup = this.#integration.source
      .replaceAll("['127.0.0.1:9010']", `${JSON.stringify(servers)}, acquireTimeoutMs: ${ACQUIRE_TIMEOUT_MS}`)
      .replaceAll('http://127.0.0.1:8081/shop/', url)
      .replaceAll(/\w+\.db(?=')/g, database)
      .replaceAll("'@prisma/client'", "'./generated/index.js'");
    const source = `import * as libraries from './libraries.mjs'; const url = '${url}'; ${setup}`;
    writeFileSync(path.join(this.#project, `${database}.mjs`), transformSync(source, { loader: 'ts' }).code);
    return this.send({ kind: 'open', module: `./${database}.mjs` });
  }

  /** Rejects if the application hangs or exits. */
  async send(order: Order): Promise<Outcome> {
    const id = ++this.#lastId;
    this.#child.process.stdin.write(`${JSON.stringify({ id, order })}\n`);
    const prefix = `outcome ${id} `;
    return JSON.parse((await this.#child.line(new RegExp(`^${prefix}`))).slice(prefix.length)) as Outcome;
  }

  /** Resolves when the latest order has reached its `pause`. */
  async paused(): Promise<void> {
    await this.#child.line(new RegExp(`^paused ${this.#lastId}$`));
  }

  async kill(): Promise<void> {
    this.#child.signal('SIGKILL');
    await this.#child.end();
  }
}
