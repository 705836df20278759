/** Explains why a TLS handshake failed, and what to do. */

import { errorCodeOf, systemErrorText } from '../system-text.ts';

const UNTRUSTED_CA_TEXT = 'its certificate was issued by an untrusted CA (--tls-ca)';
const CERTIFICATE_REJECTED_TEXT = 'it rejected the certificate that this process presented';
const TLS_VERSION_TEXT = 'it uses an incompatible TLS version';

const ERROR_TEXTS: Readonly<Record<string, string>> = {
  CERT_HAS_EXPIRED: 'its certificate has expired',
  CERT_NOT_YET_VALID: 'its certificate is not valid yet: check the clocks on both machines',
  DEPTH_ZERO_SELF_SIGNED_CERT: UNTRUSTED_CA_TEXT,
  SELF_SIGNED_CERT_IN_CHAIN: UNTRUSTED_CA_TEXT,
  UNABLE_TO_GET_ISSUER_CERT: UNTRUSTED_CA_TEXT,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: UNTRUSTED_CA_TEXT,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: UNTRUSTED_CA_TEXT,
  INVALID_PURPOSE: 'its certificate has the wrong extended key usage: a node needs serverAuth and clientAuth',
  ERR_SSL_WRONG_VERSION_NUMBER: 'it does not use TLS',
  ERR_SSL_UNSUPPORTED_PROTOCOL: TLS_VERSION_TEXT,
  ERR_SSL_TLSV1_ALERT_PROTOCOL_VERSION: TLS_VERSION_TEXT,
  ERR_SSL_TLSV1_ALERT_UNKNOWN_CA: CERTIFICATE_REJECTED_TEXT,
  ERR_SSL_SSLV3_ALERT_BAD_CERTIFICATE: CERTIFICATE_REJECTED_TEXT,
  ERR_SSL_SSLV3_ALERT_CERTIFICATE_UNKNOWN: CERTIFICATE_REJECTED_TEXT,
  ERR_SSL_SSLV3_ALERT_CERTIFICATE_EXPIRED: CERTIFICATE_REJECTED_TEXT,
  ERR_TLS_HANDSHAKE_TIMEOUT: 'the TLS handshake timed out',
  ECONNRESET: 'it closed the connection during the TLS handshake',
};

export function handshakeErrorText(error: unknown): string {
  return certificateErrorText(errorCodeOf(error)) ?? systemErrorText(error);
}

/** Returns a hint if this side has rejected a server's certificate, and undefined for other errors. */
export function handshakeHint(error: unknown): string | undefined {
  const code = errorCodeOf(error);
  if (code === 'ERR_TLS_CERT_ALTNAME_INVALID') {
    return "connect to an address listed in the server's certificate, or reissue the certificate with this address";
  }
  return ERROR_TEXTS[code] === UNTRUSTED_CA_TEXT ? "add the server's CA certificate to --tls-ca or tls.ca" : undefined;
}

/** Returns what is wrong with a certificate, by OpenSSL's error code; undefined for unknown codes. */
export function certificateErrorText(code: string): string | undefined {
  return ERROR_TEXTS[code];
}
