/** The thread that runs the archive's `Jobs`. It runs at low priority, so that client requests take precedence. */

import { freeBuffers, largeBuffers, type ThreadMain } from '../../base/host/index.ts';
import { DqliteError, messageOf, type ErrorCode } from '../../base/lib/errors.ts';
import { Jobs } from './jobs.ts';

export interface ToPacker {
  readonly id: number;
  readonly name: keyof Jobs;
  readonly parameters: readonly unknown[];
}

export interface FromPacker {
  readonly id: number;
  readonly result?: unknown;
  readonly error?: { readonly code: ErrorCode; readonly message: string; readonly hint: string | undefined };
}

export const main: ThreadMain = port => {
  const jobs = new Jobs();
  return message => {
    const { id, name, parameters } = message as ToPacker;
    try {
      const result: unknown = Reflect.apply(jobs[name], jobs, parameters);
      port.post({ id, result } satisfies FromPacker, largeBuffers(result));
    } catch (error) {
      // Other errors, such as a failed allocation, do not mean that the object is damaged.
      const { code, hint } = error instanceof DqliteError ? error : { code: 'IO' as const, hint: undefined };
      port.post({ id, error: { code, hint, message: messageOf(error) } } satisfies FromPacker);
    }
    // The caller has transferred these, and no job keeps its arguments.
    freeBuffers(largeBuffers(parameters));
  };
};
