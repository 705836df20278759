/** The options that the import and the publisher need to connect to the cluster. */

import type { DatabaseAddress } from '../recovery/index.ts';
import type { Client } from '../client/index.ts';
import { createClientHost, nodejsHost } from '../base/host/index.ts';
import type { ThreadNodeOptions } from '../drivers/sync/replicated/options.ts';
import type { ReplicatedFiles } from './patterns.ts';

export interface FilesOptions {
  readonly files: ReplicatedFiles;
  readonly node: Pick<ThreadNodeOptions, 'address' | 'directory' | 'join' | 'secret' | 'secretFile' | 'tls'>;
  /** The epoch of a supervised application. It fences the application's imports. */
  readonly epoch?: string | undefined;
  /** False if publishing is off, so that this machine keeps no copies at the replicated paths. */
  readonly hasCopies?: boolean;
  /** Returns a new client, which the caller closes. */
  readonly connect: (database: string) => Promise<Client>;
  report(text: string): void;
}

/** Returns the target for imports and exports, which open their own connections. */
export function transferTargetOf(
  { node: { address, join = [], secret, secretFile, tls }, epoch }: FilesOptions,
  database: string,
): DatabaseAddress {
  return {
    host: createClientHost(nodejsHost(), { secret, secretFile, tls }),
    servers: [address, ...join],
    database,
    epoch,
  };
}
