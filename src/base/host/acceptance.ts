/** Distinguishes a process that is down from one that is only too busy to respond. */

import net from 'node:net';
import { hasNumericHost, parseAddress } from './address.ts';
import { socketLookup } from './name-lookup.ts';
import { realClock } from './real-clock.ts';
import { socketTarget } from './socket-address.ts';
import { errorCodeOf } from './system-text.ts';

/** Error codes that mean nothing listens at the address or its machine is down. Other errors originate on this machine. */
const PEER_DOWN_CODES = ['ECONNREFUSED', 'EHOSTUNREACH', 'EHOSTDOWN', 'ETIMEDOUT'];

/** Returns whether anything accepts connections at the address. See `Host.accepts`. */
export function accepts(address: string, timeoutMs: number): Promise<boolean> {
  if (hasNumericHost(address)) return Promise.resolve(true);
  const target = socketTarget(parseAddress(address), address);
  return new Promise(resolve => {
    // A refusal at a former address is no evidence that the process is down.
    const socket = net.connect({ ...target, lookup: socketLookup({ timeoutMs, mustBeCurrent: true }) });
    let isDialling = !('host' in target) || net.isIP(target.host) !== 0;
    socket.once('lookup', () => (isDialling = true));
    const end = (accepted: boolean): void => {
      timer.cancel();
      socket.destroy();
      resolve(accepted);
    };
    // Defer the timeout so that a completed connection wins. After the thread was blocked, timers run before sockets.
    const onTimeout = (): void => realClock.defer(() => realClock.defer(() => end(!isDialling)));
    const timer = realClock.setTimer(timeoutMs, onTimeout, true);
    socket.once('connect', () => end(true));
    socket.on('error', error => end(!PEER_DOWN_CODES.includes(errorCodeOf(error))));
  });
}
