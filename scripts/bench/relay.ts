/**
 * Compiles and starts the relay that adds network delay. It is written in C because it shares the CPU with the servers.
 * A relay in JavaScript takes much of a core, which penalizes the system that has more sockets.
 */

import { execFileSync } from 'node:child_process';
import path from 'node:path';
import { ROOT } from '../../test/support/paths.ts';
import { LoadProcess } from './load-process.ts';

/** Sets the delay of all connections, which starts at 0. The relay parses the fields in this order. */
export interface Network {
  readonly roundTripMs: number;
  /** Limits all traffic to the leader's machine, and all traffic from it, to this many Gbit/s each. */
  readonly gigabits?: number;
}

/** Opens and returns a port that forwards to `target`. See `Route` for `isFar`. */
type RelayRequest = { readonly target: number; readonly isFar?: boolean | undefined } | Network;

export const ROUND_TRIP_MS = 1;

export function startRelay(directory: string): LoadProcess<RelayRequest, number> {
  const program = path.join(directory, 'relay');
  execFileSync('gcc', ['-O2', '-o', program, path.join(ROOT, 'scripts/bench/relay.c')], { stdio: 'inherit' });
  return new LoadProcess('relay', [], {}, program);
}
