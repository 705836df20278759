/**
 * The certificate that one side of an encrypted connection presents, and its checks of the other side's certificate.
 *
 * With a secret, the other side must have one of the private keys that are derived from the secret. Only public keys
 * are compared, because the owner of a client's key can sign a certificate with any name. With custom certificates,
 * OpenSSL checks the chain, and a separate list of authorities (`memberCa`) separates members from clients.
 */

import { isIP } from 'node:net';
import { createPrivateKey, createPublicKey, X509Certificate, type KeyObject } from 'node:crypto';
import type tls from 'node:tls';
import { DqliteError, messageOf } from '../../lib/errors.ts';
import type { CertificateFiles, Connection, Credentials, PeerKind } from '../types.ts';
import { clientIdOfKey, publicKeyBytes } from './certificate.ts';
import { CLIENT_CERTIFICATE_OPTIONS } from './client-certificates.ts';
import { certificateErrorText } from './handshake-errors.ts';
import { loadTls } from './node-tls.ts';
import { pemBlocks, normalizePem } from './pem.ts';
import type { SecretKeys } from './secret.ts';

/** The identity of all clients that use the shared key, which `dqlite-node secret --client` writes without a name. */
const SHARED_KEY_CLIENT_ID = 'shared';

export class SecretCredentials implements Credentials {
  readonly expiresMs = undefined;
  readonly publicKey: Buffer;
  readonly #keys: SecretKeys;
  readonly #secretIndex: number;
  readonly #contextOptions: tls.SecureContextOptions;
  /** Shared by all outgoing connections, because parsing the key blocks the thread for milliseconds. */
  #clientContext: tls.SecureContext | undefined = undefined;
  readonly #isMember: boolean;
  readonly #memberKeys: readonly Buffer[];
  readonly #clientKeys: readonly Buffer[];
  readonly #authorityKeys: readonly KeyObject[];
  /** The peer's public key for each socket, as its handshake presented it. */
  readonly #peerKeys = new WeakMap<tls.TLSSocket, Buffer>();

  /** `secretIndex` is the 0-based index, within the file, of the secret whose key this side presents. */
  constructor(keys: SecretKeys, secretIndex = 0) {
    const { member, client, memberCertificates, authority } = keys;
    const own = member[secretIndex] ?? client[secretIndex]!;
    this.#keys = keys;
    this.#secretIndex = secretIndex;
    this.#contextOptions = { ...own, minVersion: 'TLSv1.3' };
    this.#isMember = member.length > 0;
    this.publicKey = publicKeyOf(own.cert);
    this.#memberKeys = memberCertificates.map(publicKeyOf);
    this.#clientKeys = client.map(({ cert }) => publicKeyOf(cert));
    this.#authorityKeys = authority.map(({ cert }) => createPublicKey(cert));
  }

  server(): tls.TlsOptions {
    if (this.#isMember) return { ...this.#contextOptions, ...CLIENT_CERTIFICATE_OPTIONS };
    throw new DqliteError('CONFIGURATION', 'this is a client secret, not the cluster secret', {
      hint: 'start the node with the file created by "dqlite-node secret" without --client',
    });
  }

  client(): tls.ConnectionOptions {
    const secureContext = (this.#clientContext ??= loadTls().createSecureContext(this.#contextOptions));
    // OpenSSL's check would reject self-signed certificates. `identify` compares the keys instead.
    return { secureContext, rejectUnauthorized: false, checkServerIdentity: () => undefined };
  }

  isValidForHost(): boolean {
    return true;
  }

  identify(socket: tls.TLSSocket): Pick<Connection, 'kind' | 'client'> {
    const certificate = socket.getPeerX509Certificate();
    if (certificate === undefined) throw new Error('it presented no certificate');
    const publicKey = publicKeyBytes(certificate.publicKey);
    this.#peerKeys.set(socket, publicKey);
    const kind = this.kindOf({ publicKey });
    if (kind !== undefined) return kind === 'client' ? { kind, client: SHARED_KEY_CLIENT_ID } : { kind };
    if (!this.#authorityKeys.some(key => certificate.verify(key))) {
      throw new Error('its certificate belongs to a different secret');
    }
    return { kind: 'client', client: clientIdOfKey(certificate.publicKey) };
  }

  credentialsForServer(server: tls.TLSSocket): Credentials | undefined {
    const publicKey = this.#peerKeys.get(server);
    const position = this.#memberKeys.findIndex(known => publicKey !== undefined && known.equals(publicKey));
    if (position === this.#secretIndex || this.#keys.client[position] === undefined) return undefined;
    return new SecretCredentials(this.#keys, position);
  }

  kindOf({ publicKey }: Pick<Credentials, 'publicKey'>): PeerKind | undefined {
    if (this.#memberKeys.some(known => known.equals(publicKey))) return 'member';
    return this.#clientKeys.some(known => known.equals(publicKey)) ? 'client' : undefined;
  }
}

export class CertificateCredentials implements Credentials {
  readonly #certificate: X509Certificate;
  readonly #contextOptions: tls.SecureContextOptions;
  readonly #clientContext: tls.SecureContext;
  readonly expiresMs: number;
  readonly publicKey: Buffer;
  readonly #dnsName: string | undefined;
  readonly #memberAuthorities: readonly X509Certificate[] | undefined;

  /** Throws DqliteError CONFIGURATION. */
  constructor({ cert, key, ca, memberCa }: CertificateFiles) {
    const keyPair = { cert: normalizePem(cert), key: normalizePem(key) };
    const own = parseCertificates(cert, 'the certificate')[0]!;
    this.#certificate = own;
    const authorities = parseCertificates(ca, 'the CA certificates (ca)');
    this.#memberAuthorities =
      memberCa === undefined ? undefined : parseCertificates(memberCa, 'the member CA certificates (memberCa)');
    const all = [...authorities, ...(this.#memberAuthorities ?? [])].map(String);
    try {
      if (!own.checkPrivateKey(createPrivateKey(keyPair.key))) throw new Error('it does not match the certificate');
    } catch (error) {
      throw new DqliteError('CONFIGURATION', `the private key cannot be used: ${messageOf(error)}`);
    }
    // `allowPartialTrustChain` trusts a listed CA even if it is an intermediate, as Go does.
    this.#contextOptions = {
      ...keyPair,
      ca: all,
      minVersion: 'TLSv1.2',
      allowPartialTrustChain: true,
    };
    try {
      this.#clientContext = loadTls().createSecureContext(this.#contextOptions);
    } catch (error) {
      const reason = messageOf(error).replace(/^error:.*::/, '');
      throw new DqliteError('CONFIGURATION', `OpenSSL rejected the certificates: ${reason}`, { cause: error });
    }
    this.expiresMs = Date.parse(own.validTo);
    this.publicKey = publicKeyBytes(own.publicKey);
    this.#dnsName = /DNS:([^,\s]+)/.exec(own.subjectAltName ?? '')?.[1];
  }

  server(): tls.TlsOptions {
    return { ...this.#contextOptions, ...CLIENT_CERTIFICATE_OPTIONS };
  }

  client(host: string): tls.ConnectionOptions {
    return {
      secureContext: this.#clientContext,
      rejectUnauthorized: true,
      ...(isIP(host) === 0 ? { servername: host } : {}),
      // Also accept a server that has this side's own first DNS name, because all members may share one certificate.
      checkServerIdentity: (_name, certificate) => {
        const { checkServerIdentity } = loadTls();
        const error = checkServerIdentity(host, certificate);
        if (error === undefined || this.#dnsName === undefined) return error;
        return checkServerIdentity(this.#dnsName, certificate) === undefined ? undefined : error;
      },
    };
  }

  isValidForHost(host: string): boolean {
    // Peers with the same DNS name accept this certificate at any address.
    if (this.#dnsName !== undefined) return true;
    return (isIP(host) === 0 ? this.#certificate.checkHost(host) : this.#certificate.checkIP(host)) !== undefined;
  }

  credentialsForServer(): undefined {
    return undefined;
  }

  kindOf(): PeerKind {
    throw new Error('CA-issued certificates are not supported in simulation');
  }

  identify(socket: tls.TLSSocket): Pick<Connection, 'kind' | 'client'> {
    let certificate: X509Certificate | undefined = socket.getPeerX509Certificate();
    if (certificate === undefined) throw new Error('it presented no certificate');
    const client = clientIdOfKey(certificate.publicKey);
    if (!socket.authorized) {
      const code = String(socket.authorizationError);
      throw new Error(certificateErrorText(code) ?? `its certificate was rejected: ${code}`);
    }
    if (this.#memberAuthorities === undefined) return { kind: 'unverified' };
    // Walk up the chain by verifying signatures, because issuer names can be forged.
    const seen = new Set<string>();
    while (certificate !== undefined && !seen.has(certificate.fingerprint256)) {
      if (this.#isSignedByMemberCa(certificate)) return { kind: 'member' };
      seen.add(certificate.fingerprint256);
      const issuer: X509Certificate | undefined = certificate.issuerCertificate;
      certificate = issuer !== undefined && certificate.verify(issuer.publicKey) ? issuer : undefined;
    }
    return { kind: 'client', client };
  }

  /** Returns whether the certificate is a member CA, or is signed by one. */
  #isSignedByMemberCa(certificate: X509Certificate): boolean {
    return this.#memberAuthorities!.some(
      authority =>
        authority.fingerprint256 === certificate.fingerprint256 ||
        (certificate.checkIssued(authority) && certificate.verify(authority.publicKey)),
    );
  }
}

function publicKeyOf(certificate: string): Buffer {
  return publicKeyBytes(createPublicKey(certificate));
}

function parseCertificates(text: string, what: string): X509Certificate[] {
  try {
    const blocks = pemBlocks(text).filter(({ kind }) => kind === 'CERTIFICATE');
    if (blocks.length === 0) throw new Error('it contains no certificate');
    return blocks.map(block => new X509Certificate(block.text));
  } catch (error) {
    throw new DqliteError('CONFIGURATION', `${what} cannot be read: ${messageOf(error)}`, {
      hint: 'certificates must be in PEM format (-----BEGIN CERTIFICATE-----). To convert from DER: openssl x509 -inform der -in FILE',
    });
  }
}
