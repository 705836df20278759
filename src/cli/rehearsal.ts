/** Rehearses the part of a start that precedes the node: loading the program, its certificates and its tokens. */

import { createRequire } from 'node:module';
import { watchReadable } from '../base/host/index.ts';
import type { MonitoredTask, Logger, Protection } from '../base/host/index.ts';
import type { HttpOptions, Node } from '../node/index.ts';
import { runningNodeOf } from '../node/node.ts';
import { reloadOnChange } from '../node/rehearsal/reload.ts';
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

  // The node reloads a secret file itself.
  if (loaded.protection.tls !== undefined) {
    reloadOnChange(running, logger, {
      subject: 'its certificates',
      first: loaded.protection,
      load: read => protectionOf(values, read),
      renew: protection => node.renew(protection),
    });
  }
  if (loaded.http !== undefined) {
    reloadOnChange(running, logger, {
      subject: 'its HTTP tokens or certificates',
      first: loaded.http,
      load: read => httpOptionsOf(values, read)!,
      renew: http => node.renewHttp(http),
    });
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
