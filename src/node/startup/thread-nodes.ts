/** Lets `embed` and the drop-in drivers of one thread find each other's node, because only one of them can lock a directory. */

import type { NodeOptions } from '../options.ts';

export interface EmbeddedNodeRecord {
  /** What a secondary process needs to reach the node. */
  readonly options: Pick<NodeOptions, 'address' | 'directory' | 'join' | 'secret' | 'secretFile' | 'tls'>;
  readonly isDevelopment: boolean;
  /** False until the node runs, in this process or in another one of the project. */
  readonly isRunning: boolean;
}

interface ThreadNodes {
  embedded?: EmbeddedNodeRecord | undefined;
  /** The clients of `embed` by database, so that a blocking call of a driver does not wait for their transactions. */
  embeddedClients?: Map<string, { readonly isIdleWithLock: boolean }>;
  /** The canonical path of the directory in which a drop-in driver runs a node, or may take one over. */
  driverDirectory?: string | undefined;
  /** Whether `dqlite-node/register` is loaded. */
  hasHook?: boolean;
}

/** Module state would be lost, because a bundler can copy or reload this package. */
const KEY = Symbol.for('dqlite-node.thread-nodes');

export const threadNodes = (): ThreadNodes => ((globalThis as { [KEY]?: ThreadNodes })[KEY] ??= {});
