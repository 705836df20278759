/** Encrypts the connections of a node, and checks who may connect as a client or as a member. */

import {
  archiveWrappingKeys,
  ChannelNet,
  credentialsOf,
  hostOf,
  isLoopback,
  parseAddress,
  secretFileOf,
  withNet,
  type Connection,
  type Credentials,
  type Dial,
  type EncryptedNet,
  type Host,
  type Logger,
  type Protection,
  type SecretFile,
  type Timer,
} from '../base/host/index.ts';
import { setting } from '../base/lib/setting-names.ts';
import type { EncryptionReport } from '../client/cluster/index.ts';
import { EVERYBODY, MEMBER_IDENTITY, UNVERIFIED_IDENTITY } from '../core/engine/index.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { PeerWarnings } from '../core/peers/index.ts';
import type { IdFile, Identity } from '../core/replica/id-file.ts';
import type { NodeOptions } from './options.ts';
import { PlaintextDeadlineNet } from './plain-text.ts';

const DAY_MS = 86_400_000;
/** How long before its certificate expires a node begins to warn. It warns once a day. */
const EXPIRY_WARNING_MS = 14 * DAY_MS;
/** The key in `dqlite-node-id` that records that the node uses encryption. */
const ENCRYPTION_KEY = 'encryption';

const rejectDial: Dial = () => Promise.reject(new Error('this transport accepts only incoming connections'));

export class ConnectionSecurity {
  /** The node's host. Its network is `channels` if the `dial` option is set, and otherwise encrypted if there are credentials. */
  readonly host: Host;
  /** Accepts streams from the application: those of in-process clients and, with the `dial` option, all connections. */
  readonly channels: ChannelNet;
  /** Called after the secret or the certificates have been replaced. */
  onRenewed: () => void = () => {};
  readonly #hasDial: boolean;
  readonly #serverHasNoMemberCa: boolean;
  readonly #net: EncryptedNet | undefined;
  readonly #plainTextUntilMs: number;
  readonly #plaintextNet: PlaintextDeadlineNet | undefined;
  readonly #logger: Logger;
  /** Logs rejected connections, at most once a minute per remote machine. */
  readonly #warnings: PeerWarnings;
  #credentials: Credentials | undefined;
  #protection: Protection;
  readonly #address: string;
  #expiryTimer: Timer | undefined = undefined;
  #secretFile: SecretFile | undefined;
  #isClosed = false;

  /** Loads the credentials. Throws DqliteError CONFIGURATION for an invalid secret or certificate. */
  constructor(options: NodeOptions, host: Host, logger: Logger) {
    this.#logger = logger;
    this.#warnings = new PeerWarnings(host.clock, logger);
    const file = secretFileOf(options);
    this.#credentials = credentialsOf(options, file);
    this.#protection = options;
    this.#address = options.address;
    this.#plainTextUntilMs = options.plainTextUntil?.getTime() ?? 0;
    this.#hasDial = options.dial !== undefined;
    this.#serverHasNoMemberCa = options.serverHasNoMemberCa === true;
    this.channels = new ChannelNet(options.dial ?? rejectDial, host.clock);
    if (this.#credentials !== undefined) {
      this.#credentials.server();
      this.#net = host.encrypted({
        credentials: this.#credentials,
        allowsPlainText: () => this.#allowsPlaintext,
        onHandshakeFailed: (peer, reason) => this.logRejection(peer, reason),
      });
    }
    if (this.#net !== undefined && options.plainTextUntil !== undefined) {
      const until = options.plainTextUntil.toISOString();
      if (host.clock.wallMs() < this.#plainTextUntilMs)
        logger.info(
          { until },
          `unencrypted connections are accepted until the deadline in ${setting('plain-text-until')}`,
        );
      else
        logger.warn(
          { until },
          `the deadline in ${setting('plain-text-until')} has passed: unencrypted connections are rejected`,
        );
    }
    if (this.#net !== undefined && host.clock.wallMs() < this.#plainTextUntilMs) {
      this.#plaintextNet = new PlaintextDeadlineNet(this.#net, this.#plainTextUntilMs, host.clock, logger);
    }
    const net = this.#hasDial ? this.channels : (this.#plaintextNet ?? this.#net);
    this.host = net === undefined ? host : withNet(host, net);
    this.#checkCertificateName();
    this.#watchExpiry();
    this.#secretFile = file;
  }

  get isOn(): boolean {
    return this.#net !== undefined || this.#hasDial;
  }

  get report(): EncryptionReport {
    const expiresMs = this.#credentials?.expiresMs;
    const { tls } = this.#protection;
    return {
      isOn: this.isOn,
      expires: expiresMs === undefined ? undefined : new Date(expiresMs).toISOString(),
      isOpenToMembers: tls === undefined ? this.#serverHasNoMemberCa : tls.memberCa === undefined,
      plainTextUntil: this.isOn && this.#allowsPlaintext ? new Date(this.#plainTextUntilMs).toISOString() : undefined,
    };
  }

  /** The credentials for connecting to members. */
  get protection(): Protection {
    const { secret, secretFile, tls } = this.#protection;
    return { secret, secretFile, tls };
  }

  /** The keys that encrypt the archive's key, one per cluster secret. Empty if the node has no secret. */
  get archiveSecrets(): readonly Uint8Array[] {
    if (this.#secretFile !== undefined) return this.#secretFile.archiveSecrets;
    const { secret } = this.#protection;
    return secret === undefined ? [] : archiveWrappingKeys(secret, 'the secret');
  }

  /** Returns the reason to reject a new connection, or undefined to accept it. */
  refusal(connection: Connection): string | undefined {
    const reason = this.#connectionError(connection);
    if (reason !== undefined) this.logRejection(connection.peer, reason);
    return reason === undefined ? undefined : `this node rejected the connection: ${reason}`;
  }

  /** Returns whether the peer may act as a member. If not, logs `claim`, which describes the member-only action it attempted. */
  acceptsMember(connection: Connection, claim: string): boolean {
    const isMember = this.#connectionError(connection) === undefined && connection.kind !== 'client';
    if (!isMember) this.logRejection(connection.peer, `a client ${claim}`);
    return isMember;
  }

  /** Returns the identity of a connection's client. A client with member credentials has all permissions. */
  userOf({ kind, client }: Connection): string {
    if (kind === 'unverified') return UNVERIFIED_IDENTITY;
    return kind === 'client' ? (client ?? EVERYBODY) : MEMBER_IDENTITY;
  }

  logRejection(peer: string, reason: string): void {
    this.#warnings.warn(hostOf(peer), reason, 'a connection was refused');
  }

  close(): void {
    this.#plaintextNet?.close();
    this.#expiryTimer?.cancel();
    this.#isClosed = true;
  }

  /** Replaces the secret or the certificates for new connections. Throws DqliteError USAGE or CONFIGURATION. */
  renew(protection: Protection): void {
    const file = secretFileOf(protection);
    const credentials = credentialsOf(protection, file);
    if (credentials === undefined || this.#net === undefined) {
      throw new DqliteError('USAGE', 'encryption cannot be turned on or off while the node is running', {
        hint: 'restart the node',
      });
    }
    this.#net.renew(credentials);
    this.#credentials = credentials;
    this.#protection = protection;
    this.#checkCertificateName();
    this.#watchExpiry();
    this.#secretFile = file;
    this.onRenewed();
  }

  /** Rereads the secret file, if any. New connections use a changed secret. Rejects with DqliteError CONFIGURATION. */
  async reloadSecret(): Promise<void> {
    const file = this.#secretFile;
    await file?.reload(credentials => {
      // `renew` or `close` may have been called during the read.
      if (file !== this.#secretFile || this.#isClosed) return;
      this.#net!.renew(credentials);
      this.#credentials = credentials;
      this.#logger.info({}, 'the secret has changed: new connections use it');
      this.onRenewed();
    });
  }

  /** Throws DqliteError CONFIGURATION if other machines could connect without credentials. It needs neither DNS nor a peer. */
  checkNotExposed({ bind, address, insecure }: NodeOptions): void {
    const exposed = bind ?? address;
    if (this.isOn || insecure === true || isLoopback(exposed)) return;
    throw new DqliteError('CONFIGURATION', `anyone who can reach ${exposed} could read and write all databases`, {
      hint:
        `run "dqlite-node secret > cluster.secret" once, and give the file to every node with ${setting('secret-file')}. ` +
        `If the cluster is running without a secret, add ${setting('plain-text-until')} (docs/operations/security.md). ` +
        `Or accept the risk with ${setting('insecure')}`,
    });
  }

  /** Throws DqliteError CONFIGURATION if a previously encrypted node starts without encryption, which would expose its data. */
  checkStillEncrypted({ directory, insecure }: NodeOptions, idFile: IdFile): void {
    if (this.isOn || insecure === true || idFile.note(ENCRYPTION_KEY) === undefined) return;
    throw new DqliteError(
      'CONFIGURATION',
      `${directory}: its node was encrypted, but is now being started without a secret`,
      {
        hint: `start the node with ${setting('secret-file')} or its certificates as before, or use ${setting('insecure')} to disable encryption`,
      },
    );
  }

  /** Records in the directory whether the node is encrypted. Rejects with FileError. */
  async recordEncryptionState(self: Identity, idFile: IdFile): Promise<void> {
    const note = this.isOn ? 'on' : undefined;
    if (idFile.note(ENCRYPTION_KEY) !== note) await idFile.write(self, { [ENCRYPTION_KEY]: note });
  }

  get #allowsPlaintext(): boolean {
    return !this.isOn || this.host.clock.wallMs() < this.#plainTextUntilMs;
  }

  #connectionError({ kind, defect }: Connection): string | undefined {
    if (defect !== undefined || kind !== undefined || this.#allowsPlaintext) return defect;
    return "the connection is unencrypted, but this node requires TLS: connect with the cluster's secret or a certificate";
  }

  /** Logs an error if the certificate does not cover this node's address. Otherwise only its peers would see the failure. */
  #checkCertificateName(): void {
    const address = this.#address;
    const parsed = parseAddress(address);
    if (parsed.kind !== 'tcp' || this.#credentials?.isValidForHost(parsed.host) !== false) return;
    this.#logger.error({ address }, 'the certificate of this node does not name its address: others refuse it');
  }

  #watchExpiry(): void {
    this.#expiryTimer?.cancel();
    const expiresMs = this.#credentials?.expiresMs;
    if (expiresMs === undefined) return;
    const { clock } = this.host;
    const leftMs = expiresMs - clock.wallMs();
    const expires = new Date(expiresMs).toISOString();
    if (leftMs <= 0) this.#logger.error({ expires }, 'the certificate of this node has expired: others refuse it');
    else if (leftMs < EXPIRY_WARNING_MS)
      this.#logger.warn({ expires }, 'the certificate of this node expires soon: replace it');
    this.#expiryTimer = clock.setTimer(DAY_MS, () => this.#watchExpiry());
  }
}
