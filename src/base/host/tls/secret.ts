/**
 * The cluster secret: 256 random bits, from which each node derives the same member and client key pairs. Each side of a
 * connection presents the pair for its role. So there are no certificates to issue, renew or replicate, and the cluster does
 * not depend on the node that bootstrapped it. Anyone with the secret can be a member, so clients get a client file instead,
 * with a client key and the members' certificate. That key is either shared by all clients or individual. An individual key
 * is random, and its certificate is signed by a third key derived from the secret, so members accept it without
 * registration.
 */

import {
  createHash,
  createPrivateKey,
  createPublicKey,
  generateKeyPairSync,
  hkdfSync,
  randomBytes,
  X509Certificate,
} from 'node:crypto';
import { DqliteError, messageOf } from '../../lib/errors.ts';
import { setting } from '../../lib/setting-names.ts';
import { parseValueLines, withoutQuotes } from '../../lib/user-text.ts';
import type { KeyPair } from '../types.ts';
import { issueCertificate, clientIdOfKey, createSelfSigned } from './certificate.ts';
import { pemBlocks } from './pem.ts';

const SECRET_BYTES = 32;
const SECRET_PREFIX = 'dqlite-secret-';
const SECRET_LINE = new RegExp(`^${SECRET_PREFIX}([A-Za-z0-9_-]{43})$`);

/** The keys in a secret file, or in a client file derived from it. */
export interface SecretKeys {
  /** The member key pairs, one per secret; empty in a client file. A node presents the first and accepts all. */
  readonly member: readonly KeyPair[];
  /** The key pairs that clients present to members. */
  readonly client: readonly KeyPair[];
  /** The members' certificates. Peers are identified by comparing public keys with these. */
  readonly memberCertificates: readonly string[];
  /** The key pairs that sign the certificates of clients with individual keys; empty in a client file. */
  readonly authority: readonly KeyPair[];
}

const AUTHORITY_PURPOSE = 'client authority';

/** Returns the text of a new secret file. */
export function createSecret(): string {
  return `${SECRET_PREFIX}${randomBytes(SECRET_BYTES).toString('base64url')}\n`;
}

/** Parses a secret file or a client file. Throws DqliteError CONFIGURATION, whose message names `source` but never contains the secret. */
export function parseSecretFile(text: string, source: string): SecretKeys {
  if (text.includes('-----BEGIN ')) return parseClientFile(text, source);
  const keys = parseSecrets(text, source);
  const member = keys.map(secret => deriveKeyPair(secret, 'member'));
  return {
    member,
    client: keys.map(secret => deriveKeyPair(secret, 'client')),
    memberCertificates: member.map(({ cert }) => cert),
    authority: keys.map(secret => deriveKeyPair(secret, AUTHORITY_PURPOSE)),
  };
}

/** Derives one key per secret for wrapping an archive's encryption key. Returns none for a client file. Throws like `parseSecretFile`. */
export function archiveWrappingKeys(text: string, source: string): Uint8Array[] {
  if (text.includes('-----BEGIN ')) return [];
  return parseSecrets(text, source).map(secret => deriveKey(secret, 'archive'));
}

/** Returns an identifier for a key from `archiveWrappingKeys` that reveals nothing about the key. */
export function wrappingKeyId(secret: Uint8Array): string {
  return createHash('sha256').update(secret).digest('hex').slice(0, 16);
}

function parseSecrets(text: string, source: string): Buffer[] {
  // Environment variables often have quotes around the whole value, and a literal `\n` for each newline.
  const lines = parseValueLines(withoutQuotes(text.replaceAll(/\\r|\\n/g, '\n')));
  const secrets = lines.map(line => SECRET_LINE.exec(withoutQuotes(line.text))?.[1]);
  if (secrets.length === 0 || secrets.includes(undefined)) {
    const wrong = lines[secrets.indexOf(undefined)];
    const what = wrong === undefined ? 'contains no secret' : `line ${wrong.line} is not a valid secret`;
    const isPath = /^(?:[A-Za-z]:|\.{0,2})[\\/]|\.secret$/.test(wrong?.text ?? '');
    throw new DqliteError('CONFIGURATION', `${source}: ${what}`, {
      hint: isPath
        ? `this option takes the contents of the secret file. To pass a path, use ${setting('secret-file')}`
        : 'check that the text is UTF-8, or generate a secret with: dqlite-node secret > cluster.secret',
    });
  }
  return secrets.map(secret => Buffer.from(secret!, 'base64url'));
}

/** Returns the content of a client file: the clients' key pairs and the members' certificates. */
export function formatClientFile({ client, memberCertificates }: SecretKeys): string {
  const pairs = client.map(({ key, cert }) => `${key}${cert}`).join('');
  return `# For clients of a dqlite-node cluster: connect({ secret }), or --secret-file. Keep it private.\n${pairs}${memberCertificates.join('')}`;
}

/**
 * Returns the content of a client file with an individual key, and the identity that permissions use for it. `former`
 * is the client's previous file. Its key is reused, so that the client keeps its permissions when the secret is
 * rotated. Throws DqliteError CONFIGURATION.
 */
export function issueClientFile(
  { authority, memberCertificates }: SecretKeys,
  name: string,
  former?: SecretKeys,
): { readonly text: string; readonly client: string } {
  if (authority.length === 0) {
    throw new DqliteError('CONFIGURATION', 'creating a client key requires the cluster secret', {
      hint: 'pass the file created by "dqlite-node secret" without --client',
    });
  }
  const [pair] = former?.client ?? [];
  if (pair !== undefined && new X509Certificate(pair.cert).issuer !== `CN=${AUTHORITY_PURPOSE}`) {
    throw new DqliteError(
      'CONFIGURATION',
      'the --former file contains the key shared by all clients, not a per-client key',
    );
  }
  const key = pair === undefined ? generateKeyPairSync('ed25519').privateKey : createPrivateKey(pair.key);
  const certificates = authority.map(
    issuer => issueCertificate(key, name, { name: AUTHORITY_PURPOSE, key: createPrivateKey(issuer.key) }).cert,
  );
  const client = clientIdOfKey(createPublicKey(key));
  const head = `# For the client "${name}" of a dqlite-node cluster, ${client}. Keep it private.\n`;
  const own = key.export({ format: 'pem', type: 'pkcs8' });
  return { text: head + own + certificates.join('') + memberCertificates.join(''), client };
}

function deriveKeyPair(secret: Buffer, purpose: 'member' | 'client' | typeof AUTHORITY_PURPOSE): KeyPair {
  return createSelfSigned(deriveKey(secret, purpose), purpose);
}

function deriveKey(secret: Buffer, purpose: string): Uint8Array {
  return new Uint8Array(hkdfSync('sha256', secret, 'dqlite-node', purpose, SECRET_BYTES));
}

/** Returns the identity that permissions use for the owner of a PEM or DER certificate. */
export function clientIdOfCertificate(certificate: string | Uint8Array): string {
  return clientIdOfKey(new X509Certificate(certificate).publicKey);
}

function parseClientFile(text: string, source: string): SecretKeys {
  const blocks = pemBlocks(text);
  const certificates = blocks.filter(({ kind }) => kind === 'CERTIFICATE').map(block => block.text);
  const keys = blocks.filter(({ kind }) => kind === 'PRIVATE KEY').map(block => block.text);
  try {
    const ownKeys = new Map(keys.map(key => [clientIdOfKey(createPublicKey(createPrivateKey(key))), key]));
    const keyOf = (cert: string): string | undefined => ownKeys.get(clientIdOfCertificate(cert));
    // An individual client key has one certificate for each secret of the cluster.
    const client = certificates.flatMap(cert => {
      const key = keyOf(cert);
      return key === undefined ? [] : [{ key, cert }];
    });
    const memberCertificates = certificates.filter(cert => keyOf(cert) === undefined);
    if (keys.some(key => client.every(pair => pair.key !== key))) throw new Error('a private key has no certificate');
    if (client.length === 0) throw new Error('it has no private key');
    if (memberCertificates.length === 0) throw new Error('it has no member certificate');
    return { member: [], client, memberCertificates, authority: [] };
  } catch (error) {
    throw new DqliteError('CONFIGURATION', `${source} is not a client secret file: ${messageOf(error)}`, {
      hint: 'generate a client secret with: dqlite-node secret --client cluster.secret > client.secret',
    });
  }
}
