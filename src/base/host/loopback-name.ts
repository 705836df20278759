/** Debian and Ubuntu map a machine's own name to 127.0.1.1, so a server that listens on that name is unreachable. */

import { hasMachineName, isLoopback } from './address.ts';
import type { Logger } from './types.ts';

/** Only warns, because listening on another address could expose the server. `option` is what sets the listen address. */
export function warnOfLoopbackName(logger: Logger, address: string, boundAddress: string, option: string): void {
  if (address === boundAddress || !hasMachineName(address) || !isLoopback(boundAddress)) return;
  logger.warn(
    {
      address,
      boundAddress,
      hint: `correct /etc/hosts, or set ${option} to 0.0.0.0:PORT to listen on all interfaces`,
    },
    'this host name resolves to a loopback address, so other machines cannot connect',
  );
}
