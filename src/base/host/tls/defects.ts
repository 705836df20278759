/** Explains why a TLS handshake failed, and what to do. */

import { codeOf, systemText } from '../system-text.ts';

const FOREIGN = 'its certificate was issued by an untrusted CA (--tls-ca)';
const REFUSED = 'it rejected the certificate that this process presented';
const OLD = 'it uses an incompatible TLS version';

/** The text for each error code of OpenSSL and Node. */
const WORDS: Readonly<Record<string, string>> = {
  CERT_HAS_EXPIRED: 'its certificate has expired',
  CERT_NOT_YET_VALID: 'its certificate is not valid yet: check the clocks on both machines',
  DEPTH_ZERO_SELF_SIGNED_CERT: FOREIGN,
  SELF_SIGNED_CERT_IN_CHAIN: FOREIGN,
  UNABLE_TO_GET_ISSUER_CERT: FOREIGN,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: FOREIGN,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: FOREIGN,
  INVALID_PURPOSE: 'its certificate has the wrong extended key usage: a node needs serverAuth and clientAuth',
  ERR_SSL_WRONG_VERSION_NUMBER: 'it does not use TLS',
  ERR_SSL_UNSUPPORTED_PROTOCOL: OLD,
  ERR_SSL_TLSV1_ALERT_PROTOCOL_VERSION: OLD,
  ERR_SSL_TLSV1_ALERT_UNKNOWN_CA: REFUSED,
  ERR_SSL_SSLV3_ALERT_BAD_CERTIFICATE: REFUSED,
  ERR_SSL_SSLV3_ALERT_CERTIFICATE_UNKNOWN: REFUSED,
  ERR_SSL_SSLV3_ALERT_CERTIFICATE_EXPIRED: REFUSED,
  ERR_TLS_HANDSHAKE_TIMEOUT: 'the TLS handshake timed out',
  ECONNRESET: 'it closed the connection during the TLS handshake',
};

export function handshakeText(error: unknown): string {
  return certificateErrorText(codeOf(error)) ?? systemText(error);
}

/** Returns a hint if this side has rejected a server's certificate, and undefined for other errors. */
export function handshakeHint(error: unknown): string | undefined {
  const code = codeOf(error);
  if (code === 'ERR_TLS_CERT_ALTNAME_INVALID') {
    return "connect to an address listed in the server's certificate, or reissue the certificate with this address";
  }
  return WORDS[code] === FOREIGN ? "add the server's CA certificate to --tls-ca or tls.ca" : undefined;
}

/** Returns what is wrong with a certificate, by OpenSSL's error code; undefined for unknown codes. */
export function certificateErrorText(code: string): string | undefined {
  return WORDS[code];
}
