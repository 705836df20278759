/** Loads Node's TLS module. */

import type tls from 'node:tls';

/** Loads `node:tls` at the first call. Most clients do not need it, and loading takes 9 ms of CPU time. */
export function loadTls(): typeof tls {
  return process.getBuiltinModule('node:tls');
}
