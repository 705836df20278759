/** A real host whose clocks a test can move forwards, to reach what a node does only every few minutes or days. */

import { nodejsHost, type Host } from '../../../src/base/host/index.ts';

/** Timers keep their real length. The archiver notices a jump at the next commit. */
export function shiftedHost(): Host & { advance(ms: number): void } {
  const host = nodejsHost();
  const { clock } = host;
  let aheadMs = 0;
  return {
    ...host,
    advance: ms => void (aheadMs += ms),
    clock: {
      wallMs: () => clock.wallMs() + aheadMs,
      monotonicMs: () => clock.monotonicMs() + aheadMs,
      setTimer: (...timer) => clock.setTimer(...timer),
      defer: callback => clock.defer(callback),
    },
  };
}
