/** A file of its own, because the public types of the package must not need those of Node.js. */

import { constants } from 'node:crypto';

/**
 * The options of servers that ask for certificates. Clients must show theirs in every connection: no tickets, because a
 * client that resumes a session shows none, and its old one may not be accepted any more. Node.js even calls a client
 * `authorized` that has never shown one. The server decides about certificates instead of OpenSSL, so that a refused
 * client gets an answer with the reason.
 */
export const CLIENT_CERTIFICATES: {
  readonly requestCert: true;
  readonly rejectUnauthorized: false;
  readonly secureOptions: number;
} = {
  requestCert: true,
  rejectUnauthorized: false,
  secureOptions: constants.SSL_OP_NO_TICKET | constants.SSL_OP_NO_RENEGOTIATION,
};
