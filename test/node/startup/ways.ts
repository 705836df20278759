/** Starts a node in each of the four ways, with its settings in variables wherever that way allows it. */

import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { createSecret } from '../../../src/base/host/index.ts';
import { Child } from '../../support/child.ts';
import { MAIN, ROOT } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory, type Scope } from '../../support/temporary.ts';

export type Variables = Readonly<Record<string, string | undefined>>;

const entryPoint = (name: string): string => pathToFileURL(path.join(ROOT, 'dist/lib', name, 'index.js')).href;

/** The code with which an application starts its node. */
export const APPLICATIONS = {
  embed: `await (await import('${entryPoint('node')}')).embed({ database: 'app.db' }).start();`,
  driver: `new (await import('${entryPoint('drivers/sync')}')).default('app.db', { database: 'app.db' });`,
};
export const WAYS = ['serve', 'run', 'embed', 'driver'] as const;

const SERVE = `process.on('SIGTERM', () => process.exit()); console.log('ready'); setInterval(() => {}, 1000);`;

/** Returns the variables of a single node. */
export async function singleNodeVariables(scope: Scope): Promise<Variables> {
  const folder = temporaryDirectory(scope);
  const address = `127.0.0.1:${await freePort()}`;
  const secretFile = path.join(folder, 'cluster.secret');
  writeFileSync(secretFile, createSecret(), { mode: 0o600 });
  return {
    DQLITE_ADDRESS: address,
    DQLITE_JOIN: address,
    DQLITE_DIRECTORY: path.join(folder, 'data'),
    DQLITE_SECRET_FILE: secretFile,
  };
}

export const moduleArguments = (source: string): string[] => ['--input-type=module', '-e', source];

/** The process prints a line that starts with `ready` once it serves. */
export function start(scope: Scope, way: (typeof WAYS)[number], variables: Variables, ...flags: string[]): Child {
  const { DQLITE_ADDRESS, DQLITE_JOIN, DQLITE_DIRECTORY } = variables;
  const printError = 'catch ({ message, hint }) { console.error(message, hint); process.exit(1); }';
  const args = {
    // With only its own address, `serve` would wait for a manual bootstrap.
    serve: [MAIN, 'serve', `--address=${DQLITE_ADDRESS}`, `--dir=${DQLITE_DIRECTORY}`, ...flags].concat(
      DQLITE_JOIN === DQLITE_ADDRESS ? [] : `--join=${DQLITE_JOIN}`,
    ),
    run: [MAIN, 'run', ...flags, '--', process.execPath, '-e', SERVE],
    embed: moduleArguments(`try { ${APPLICATIONS.embed} } ${printError} ${SERVE}`),
    driver: moduleArguments(`try { ${APPLICATIONS.driver} } ${printError} ${SERVE}`),
  }[way];
  return new Child(scope, process.execPath, args, {
    cwd: temporaryDirectory(scope),
    env: { ...process.env, ...variables },
  });
}
