/** The host of an embedded node. It is not in `node.ts`, which clients load, because a tracer would then copy the node's files too. */

import { LogThread } from './log-thread.ts';
import { NodejsFiles } from './nodejs-files.ts';
import type { Host, Logger } from './types.ts';

/** Returns a host that appends to the log on a dedicated thread, for a node that shares the thread pool with an application. */
export function withLogThread(host: Host, logger: Logger): Host {
  return { ...host, files: new NodejsFiles(() => new LogThread(host, logger)) };
}
