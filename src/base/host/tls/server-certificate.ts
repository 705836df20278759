/** The checks of a server's certificate that do not depend on the client's CAs, or on the name that it connects to. */

import { X509Certificate } from 'node:crypto';
import { normalizePem } from './pem.ts';

const SERVER_AUTH_OID = '1.3.6.1.5.5.7.3.1';

/** Throws if every client would reject the first certificate in `pem`. */
export function checkServerCertificate(pem: string, nowMs: number): void {
  const { validFrom, validTo, keyUsage } = new X509Certificate(normalizePem(pem));
  if (nowMs > Date.parse(validTo)) throw new Error(`it expired at ${new Date(validTo).toISOString()}`);
  if (nowMs < Date.parse(validFrom)) throw new Error(`it is not valid before ${new Date(validFrom).toISOString()}`);
  if (keyUsage?.includes(SERVER_AUTH_OID) === false)
    throw new Error('its extended key usage does not include serverAuth');
}
