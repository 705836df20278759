/** Rehearses the part of a start that precedes the node: loading the program, its certificates and its tokens. */

import { createRequire } from 'node:module';
import { reloadCredentials, watchReadable } from '../base/host/index.ts';
import type { MonitoredTask, CredentialReader, Logger, Protection } from '../base/host/index.ts';
import type { HttpOptions, Node } from '../node/index.ts';
import { runningNodeOf } from '../node/node.ts';
import { startTask } from '../node/rehearsal/start-task.ts';
import { protectionOf } from './connection-options.ts';
import { httpOptionsOf, type NodeValues } from './node-options.ts';

const PROGRAM_MODULES = [
  '../../src/cli/main.js',
  '../../../package.json',
  '@exodus/bytes/encoding.js',
  '@sqlite.org/sqlite-wasm/sqlite3.wasm',
  'aws4',
  're2js',
  'ws',
];

/** This must not block a restart, because an upgrade may have installed the next release elsewhere. */
const PROGRAM_TASK: MonitoredTask = {
  kind: 'program-missing',
  severity: 'problem',
  failure: 'this node cannot restart with the same command',
};

interface LoadedCredentials {
  readonly protection: Protection;
  readonly http: HttpOptions | undefined;
}

/** Checks the program's files, and reloads the certificate and token files, until the node stops. */
export function rehearseCommand(node: Node, values: NodeValues, loaded: LoadedCredentials, logger: Logger): void {
  const running = runningNodeOf(node);
  running.repeat(PROGRAM_TASK, watchReadable(programFiles()));

  function reloadOnChange<T>(
    subject: string,
    first: T,
    load: (read: CredentialReader) => T,
    renew: (next: T) => void,
  ): void {
    let applied = JSON.stringify(first);
    const logMessage = 'the certificates or tokens have changed, but cannot be used';
    running.repeat({ ...startTask(subject), logMessage }, async () => {
      const current = await reloadCredentials(load);
      if (current === undefined || JSON.stringify(current) === applied) return;
      renew(current);
      applied = JSON.stringify(current);
      logger.info({}, 'the certificates or tokens have changed: new connections use them');
    });
  }

  // The node reloads a secret file itself.
  if (loaded.protection.tls !== undefined) {
    const load = (read: CredentialReader): Protection => protectionOf(values, read);
    reloadOnChange('its certificates', loaded.protection, load, protection => node.renew(protection));
  }
  if (loaded.http !== undefined) {
    const load = (read: CredentialReader): HttpOptions => httpOptionsOf(values, read)!;
    reloadOnChange('its HTTP tokens or certificates', loaded.http, load, http => node.renewHttp(http));
  }
}

/** Returns Node.js, the command, and a file of each package. */
function programFiles(): string[] {
  const require = createRequire(import.meta.url);
  const modules = PROGRAM_MODULES.flatMap(name => {
    try {
      return require.resolve(name);
    } catch {
      return []; // The node has started without it.
    }
  });
  return [process.execPath, ...process.argv.slice(1, 2), ...modules];
}
