/** TLS server options for client certificates. Kept separate, because public types must not depend on Node's types. */

import { constants } from 'node:crypto';

/**
 * Options for servers that request client certificates. Session tickets are disabled: a client that resumes a session
 * presents no certificate, and its earlier one may no longer be trusted. Node.js reports such a client as `authorized` even
 * if it never presented one. The server verifies certificates itself instead of leaving that to OpenSSL, so that it can send
 * a rejected client the reason.
 */
export const CLIENT_CERTIFICATE_OPTIONS: {
  readonly requestCert: true;
  readonly rejectUnauthorized: false;
  readonly secureOptions: number;
} = {
  requestCert: true,
  rejectUnauthorized: false,
  secureOptions: constants.SSL_OP_NO_TICKET | constants.SSL_OP_NO_RENEGOTIATION,
};
