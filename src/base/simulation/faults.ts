/** Decides which operations of a simulated disk fail or are slow. */

export type OperationKind =
  | 'open'
  | 'create'
  | 'read'
  | 'write'
  | 'sync'
  | 'truncate'
  | 'size'
  | 'close'
  | 'list'
  | 'makeDirectory'
  | 'rename'
  | 'remove'
  | 'syncDirectory';

/**
 * | failed operation    | effect                                                                                      |
 * | ------------------- | ------------------------------------------------------------------------------------------- |
 * | write               | the first sectors may be written; with EIO sometimes all                                    |
 * | sync, durable write | with EIO, later syncs do not write the unsynced data again, although they succeed           |
 * | close               | the file is closed                                                                          |
 * | any other           | none                                                                                        |
 *
 * ENOSPC affects only operations that can need space.
 */
export interface DiskFault {
  readonly code: 'ENOSPC' | 'EIO';
  /** The ordinal of the matching operation that fails, counted from now: 1 is the next one. */
  readonly at: number;
  /** The kinds of operations that match. Default: all. */
  readonly kinds?: readonly OperationKind[];
  /** The name of the file whose operations match, or a pattern for its path. Default: all files. */
  readonly file?: string | RegExp;
  /** Whether all later matching operations fail too, until `heal`. */
  readonly repeat?: boolean;
}

/** Makes asynchronous operations slow until `heal`. */
export interface DiskDelay extends Pick<DiskFault, 'kinds' | 'file'> {
  /** With Infinity, they hang, and `heal` completes them. */
  readonly ms: number;
}

export function matches({ kinds, file }: DiskFault | DiskDelay, kind: OperationKind, path: string): boolean {
  if (kinds !== undefined && !kinds.includes(kind)) return false;
  return typeof file === 'string' ? path.endsWith(`/${file}`) : (file?.test(path) ?? true);
}

export function needsSpace(kind: OperationKind): boolean {
  return KINDS_NEEDING_SPACE.includes(kind);
}

const KINDS_NEEDING_SPACE: readonly OperationKind[] = [
  'create',
  'write',
  'sync',
  'truncate',
  'makeDirectory',
  'rename',
  'syncDirectory',
];

export class FaultPlan {
  #faults: { readonly fault: DiskFault; countdown: number }[] = [];
  failureCount = 0;

  add(fault: DiskFault): void {
    this.#faults.push({ fault, countdown: fault.at });
  }

  clear(): void {
    this.#faults = [];
  }

  /** Counts an operation. Returns the error code if it must fail. */
  nextFault(kind: OperationKind, path = ''): DiskFault['code'] | undefined {
    let code: DiskFault['code'] | undefined;
    for (const entry of this.#faults) {
      const { repeat = false } = entry.fault;
      if (!matches(entry.fault, kind, path)) continue;
      if (entry.fault.code === 'ENOSPC' && !needsSpace(kind)) continue;
      entry.countdown--;
      if (entry.countdown === 0 || (repeat && entry.countdown < 0)) code ??= entry.fault.code;
    }
    if (code !== undefined) this.failureCount++;
    return code;
  }
}
