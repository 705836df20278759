/** Reloads certificate and token files while a node runs. A file that cannot be used leaves the current values in effect. */

import { reloadCredentials, type CredentialReader, type Logger } from '../../base/host/index.ts';
import type { RunningNode } from '../running-node.ts';
import { startTask } from './start-task.ts';

export interface ReloadedFiles<T> {
  /** Names the files in `status`. */
  readonly subject: string;
  /** What the node was started with. */
  readonly first: T;
  readonly load: (read: CredentialReader) => T;
  readonly renew: (next: T) => void;
}

export function reloadOnChange<T>(
  node: RunningNode,
  logger: Logger,
  { subject, first, load, renew }: ReloadedFiles<T>,
): void {
  let applied = JSON.stringify(first);
  const logMessage = 'the certificates or tokens have changed, but cannot be used';
  node.repeat({ ...startTask(subject), logMessage }, async () => {
    const current = await reloadCredentials(load);
    if (current === undefined || JSON.stringify(current) === applied) return;
    renew(current);
    applied = JSON.stringify(current);
    logger.info({}, 'the certificates or tokens have changed: new connections use them');
  });
}
