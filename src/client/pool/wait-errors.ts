/** The errors for a call whose wait for a connection has expired. */

import { countWithNoun } from '../../base/lib/counted.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { ClientSettings } from '../options.ts';
import type { UseCounts } from './admission.ts';

export function noResponseError({ acquireTimeoutMs }: ClientSettings): DqliteError {
  return timeoutError(
    `no server responded within ${acquireTimeoutMs} ms`,
    'check whether the servers are overloaded, or raise acquireTimeoutMs',
  );
}

export function writeQueueError(settings: ClientSettings, waitedMs: number, inUse: UseCounts): DqliteError {
  const options = settings.isAcquireTimeoutExplicit ? 'acquireTimeoutMs and busyTimeoutMs' : 'busyTimeoutMs';
  return timeoutError(
    `no connection became available within ${waitedMs} ms: ${describeUses(inUse)}`,
    `earlier writes are still running or waiting for the write lock: raise ${options} to outlast a long write`,
  );
}

export function readQueueError(waitedMs: number, inUse: UseCounts): DqliteError {
  return timeoutError(
    `no connection became available within ${waitedMs} ms: ${describeUses(inUse)}`,
    'earlier reads are still running: check for slow queries, or raise acquireTimeoutMs or maxConnections',
  );
}

export function fullPoolError(settings: ClientSettings, waitedMs: number, inUse: UseCounts): DqliteError {
  const { maxConnections, isLimitExplicit } = settings;
  return timeoutError(
    `no connection became available within ${waitedMs} ms: ${describeUses(inUse)}`,
    holderHint(isLimitExplicit ? `maxConnections (${maxConnections})` : `maxConnections above ${2 * maxConnections}`),
  );
}

export function totalLimitError(max: number, waitedMs: number): DqliteError {
  return timeoutError(
    `no connection became available within ${waitedMs} ms: ${max} are in use`,
    holderHint(`maxTotalConnections (${max})`),
  );
}

/** The error for the holders that fail together with a call whose wait has expired. */
export function deadlockError(inUse: UseCounts): DqliteError {
  return timeoutError(
    `the connection pool may be deadlocked, because another call timed out while a connection was held but idle: ${describeUses(inUse)}`,
    'in a row loop or transaction, await queries instead of starting further loops, transactions or reserve() on the same client',
  );
}

const holderHint = (option: string): string =>
  `check whether a row loop or transaction holds a connection while it awaits this call, or raise ${option}`;

function describeUses({ read, write, locked, snapshot, reserve, stream }: UseCounts): string {
  const counts = {
    'row loop': stream,
    transaction: locked + snapshot,
    'reserved connection': reserve,
    write,
    read,
  };
  const used = Object.entries(counts).filter(([, count]) => count > 0);
  const total = used.reduce((sum, [, count]) => sum + count, 0);
  return `${total} ${total === 1 ? 'is' : 'are'} in use (${used.map(([noun, count]) => countWithNoun(count, noun)).join(', ')})`;
}

function timeoutError(message: string, hint: string): DqliteError {
  return new DqliteError('TIMEOUT', message, { hint, committed: false });
}
