/**
 * Creates certificates for Ed25519 keys. Node can read certificates but not create them. This code writes the one kind that
 * is needed (X.509 version 3, RFC 5280 and RFC 8410), because a general library would add fifteen dependencies.
 */

import { createHash, createPrivateKey, createPublicKey, sign, type KeyObject } from 'node:crypto';
import type { KeyPair } from '../types.ts';

const DER_TAG = {
  boolean: 0x01,
  integer: 0x02,
  bits: 0x03,
  bytes: 0x04,
  id: 0x06,
  text: 0x0c,
  sequence: 0x30,
  set: 0x31,
};
const UTC_TIME_TAG = 0x17;
const GENERALIZED_TIME_TAG = 0x18;
const VERSION_3 = [0xa0, 0x03, DER_TAG.integer, 0x01, 0x02];
const EXTENSIONS_TAG = 0xa3;
const DNS_NAME_TAG = 0x82;

function der(tag: number, ...parts: readonly (Uint8Array | readonly number[])[]): Buffer {
  const body = Buffer.concat(parts.map(part => Buffer.from(part)));
  const { length } = body;
  const size = length < 0x80 ? [length] : length < 0x100 ? [0x81, length] : [0x82, length >> 8, length & 0xff];
  return Buffer.concat([Buffer.from([tag, ...size]), body]);
}

const ED25519 = der(DER_TAG.sequence, der(DER_TAG.id, [0x2b, 0x65, 0x70]));
const COMMON_NAME = der(DER_TAG.id, [0x55, 0x04, 0x03]);
const SUBJECT_ALTERNATIVE_NAME = der(DER_TAG.id, [0x55, 0x1d, 0x11]);
const BASIC_CONSTRAINTS = der(DER_TAG.id, [0x55, 0x1d, 0x13]);
/** The PKCS #8 header that precedes the 32 bytes of an Ed25519 private key. */
const PKCS8_HEADER = Buffer.from('302e020100300506032b657004220420', 'hex');

/** The key that signs a certificate, and the name of its owner. */
export interface Authority {
  readonly name: string;
  readonly key: KeyObject;
}

function extension(id: Buffer, isCritical: boolean, value: Buffer): Buffer {
  return der(DER_TAG.sequence, id, isCritical ? der(DER_TAG.boolean, [0xff]) : [], der(DER_TAG.bytes, value));
}

/** Derives a key pair and a self-signed certificate from a 32-byte seed. The result is deterministic. */
export function createSelfSigned(seed: Uint8Array, name: string): KeyPair {
  const key = createPrivateKey({ key: Buffer.concat([PKCS8_HEADER, seed]), format: 'der', type: 'pkcs8' });
  return issueCertificate(key, name);
}

/**
 * Returns an Ed25519 key with its certificate, whose common name and DNS name are `name`. The certificate is valid from
 * 2020 to the end of 9999, so that wrong clocks do no harm. Without `authority` it is self-signed.
 */
export function issueCertificate(key: KeyObject, name: string, authority?: Authority): KeyPair {
  const publicKey = publicKeyBytes(createPublicKey(key));
  // A serial number must be positive and must not begin with a zero byte.
  const serial = createHash('sha256').update(publicKey).digest().subarray(0, 16);
  serial[0] = (serial[0]! & 0x7f) | 0x01;
  const validity = der(
    DER_TAG.sequence,
    der(UTC_TIME_TAG, Buffer.from('200101000000Z')),
    der(GENERALIZED_TIME_TAG, Buffer.from('99991231235959Z')),
  );
  const isAuthority = der(DER_TAG.sequence, authority === undefined ? der(DER_TAG.boolean, [0xff]) : []);
  const extensions = der(
    DER_TAG.sequence,
    extension(BASIC_CONSTRAINTS, true, isAuthority),
    extension(SUBJECT_ALTERNATIVE_NAME, false, der(DER_TAG.sequence, der(DNS_NAME_TAG, Buffer.from(name)))),
  );
  const body = der(
    DER_TAG.sequence,
    VERSION_3,
    der(DER_TAG.integer, serial),
    ED25519,
    distinguishedName(authority?.name ?? name),
    validity,
    distinguishedName(name),
    publicKey,
    der(EXTENSIONS_TAG, extensions),
  );
  const signature = sign(null, body, authority?.key ?? key);
  const certificate = der(DER_TAG.sequence, body, ED25519, der(DER_TAG.bits, [0], signature));
  return {
    key: key.export({ format: 'pem', type: 'pkcs8' }),
    cert: `-----BEGIN CERTIFICATE-----\n${certificate.toString('base64').replaceAll(/.{64}/g, '$&\n').trimEnd()}\n-----END CERTIFICATE-----\n`,
  };
}

function distinguishedName(name: string): Buffer {
  return der(
    DER_TAG.sequence,
    der(DER_TAG.set, der(DER_TAG.sequence, COMMON_NAME, der(DER_TAG.text, Buffer.from(name)))),
  );
}

/** Returns the canonical encoding of a public key, for comparisons. */
export function publicKeyBytes(key: KeyObject): Buffer {
  return key.export({ format: 'der', type: 'spki' });
}

/** Returns the identity that permissions use for a client with this public key. */
export function clientIdOfKey(publicKey: KeyObject): string {
  return `key:${createHash('sha256').update(publicKeyBytes(publicKey)).digest('hex')}`;
}
