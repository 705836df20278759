/** The host of an embedded node. `index.ts` must not export it, or a traced build of a client would include the node's files. */

import { LogThread } from './log-thread.ts';
import { NodejsFiles } from './nodejs-files.ts';
import type { Host, Logger } from './types.ts';

/** Returns a host that appends to the log on a dedicated thread, for a node that shares the thread pool with an application. */
export function withLogThread(host: Host, logger: Logger): Host {
  return { ...host, files: new NodejsFiles(() => new LogThread(host, logger)) };
}
