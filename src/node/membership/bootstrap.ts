/**
 * Makes a waiting node the first member of a cluster, which is either empty or restored from the archive (design rules, "Bootstrap").
 *
 * Several nodes may try at the same time. Each leaves the `idle` state before it asks the others, and consents only
 * while idle, so at most one node gets everyone's consent.
 */

import type { Logger } from '../../base/host/types.ts';
import { isSameAddress } from '../../base/lib/address-text.ts';
import { backoffDelayMs } from '../../base/lib/backoff.ts';
import { DqliteError, messageOf } from '../../base/lib/errors.ts';
import { setting } from '../../base/lib/setting-names.ts';
import { SQLITE_BUSY, SQLITE_CANTOPEN, SQLITE_ERROR } from '../../base/lib/sqlite-codes.ts';
import { isLoopbackMember, resolveServers, type ClientHost } from '../../client/host.ts';
import type { WireConnection } from '../../client/transport/connection.ts';
import { withConnection } from '../../client/cluster/dial.ts';

/** The parts of the node's archive that a bootstrap needs. */
export interface BootstrapArchive {
  readonly autoRestore: boolean;
  /**
   * Resolves with what to restore, or with undefined if an empty cluster may be bootstrapped. Rejects with DqliteError if
   * neither is allowed.
   */
  check(servers: readonly string[]): Promise<RestorePlan | undefined>;
}

export interface RestorePlan {
  /** The addresses of the archived cluster; empty if they are unknown. */
  readonly members: readonly string[];
  /** Restores the archive, then leads a new cluster or stops the node. If it rejects, the node is still empty. */
  restore(signal: AbortSignal): Promise<void>;
}

export interface BootstrapConfig {
  readonly host: ClientHost;
  readonly logger: Logger;
  readonly address: string;
  readonly servers: readonly string[];
  readonly archive: BootstrapArchive | undefined;
  /** Returns why the node cannot be bootstrapped, or undefined if it can. */
  ineligibleReason(): string | undefined;
  isSelf(connection: WireConnection): Promise<boolean>;
  bootstrap(): Promise<void>;
}

/** Whether a server that consents is this node, or another one. */
type Consent = 'self' | 'empty';

/** The values of FOUND's `isQuestion` field that ask for consent. 0 starts a bootstrap (wire spec section 3.17). */
const CONSENT_REQUEST = 1;
const CONSENT_REQUEST_WITH_ARCHIVE = 2;
/** The timeout of a consent request that makes the other node read its archive. That node allows the archive 10 s. */
const ARCHIVE_CONSENT_TIMEOUT_MS = 15_000;
/** The delay between automatic attempts. It doubles after each attempt that reads the archive. */
const BACKOFF = { firstMs: 1000, maxMs: 60_000 };

const rejectionError = (reason: string, sqliteCode = SQLITE_ERROR): DqliteError =>
  new DqliteError('SQLITE', reason, { sqliteCode });
/** Whether the error means that the archive already holds data, so that an empty cluster must not be bootstrapped. */
const isBootstrapForbidden = (error: unknown): boolean =>
  error instanceof DqliteError && error.code === 'CONFIGURATION';
const restoringError = (): DqliteError => rejectionError('it is restoring the cluster from the archive', SQLITE_BUSY);

export class Bootstrap {
  /** Why the last attempt failed, or an error saying that a restore is in progress. */
  lastFailure: DqliteError | undefined = undefined;
  readonly #options: BootstrapConfig;
  readonly #stopController = new AbortController();
  #state: 'idle' | 'asking' | 'restoring' = 'idle';
  #latestAttempt: Promise<void> = Promise.resolve();
  #restoreDone: Promise<void> = Promise.resolve();
  #archiveCheckCount = 0;
  #nextAttemptMs = 0;

  constructor(options: BootstrapConfig) {
    this.#options = options;
  }

  /** Whether a bootstrap or restore is in progress. Meanwhile the node must not join a cluster. */
  get isActive(): boolean {
    return this.#state !== 'idle';
  }

  /** Handles FOUND. Rejects with a DqliteError whose `sqliteCode` is sent in the response. */
  async handleRequest(question: number): Promise<void> {
    const { host, servers, archive } = this.#options;
    try {
      // Every instance of an application asks the same node. They share an attempt, so that each learns why it failed.
      while (question === 0 && this.#state === 'asking') await this.#latestAttempt;
      this.#checkIdle();
      if (question === 0) return await (this.#latestAttempt = this.#attemptBootstrap(true));
      if (question !== CONSENT_REQUEST || archive === undefined) return;
      // Check the archive for the requester: it has no archive, has found it empty, or wants this node to see the error too.
      const resolved = await resolveServers(host, servers, { mustBeCurrent: true });
      if ((await this.#checkArchiveForPeer(archive, resolved)) === undefined) return;
      throw rejectionError('it will restore the cluster from the archive');
    } catch (error) {
      if (error instanceof DqliteError && error.code === 'SQLITE') throw error;
      const { code, hint } = error instanceof DqliteError ? error : { code: undefined, hint: undefined };
      const text = hint === undefined ? messageOf(error) : `${messageOf(error)}\n${hint}`;
      throw rejectionError(text, code === 'CONFIGURATION' ? SQLITE_CANTOPEN : SQLITE_ERROR);
    }
  }

  /** Starts an automatic restore if one is due. Call this periodically while there is no leader. Never rejects. */
  async restoreIfDue(): Promise<void> {
    const { host, archive, ineligibleReason } = this.#options;
    if (archive?.autoRestore !== true || this.isActive || ineligibleReason() !== undefined) return;
    if (host.clock.monotonicMs() < this.#nextAttemptMs) return;
    this.#latestAttempt = this.#attemptBootstrap(false);
    await this.#latestAttempt.catch(() => {});
  }

  /** Cancels a running restore, and resolves when it has ended. */
  stop(): Promise<void> {
    this.#stopController.abort();
    return this.#restoreDone;
  }

  async #checkArchiveForPeer(archive: BootstrapArchive, servers: readonly string[]): Promise<RestorePlan | undefined> {
    try {
      return await archive.check(servers);
    } catch (error) {
      if (!this.isActive) this.#endAttempt(error);
      throw error;
    }
  }

  #checkIdle(): void {
    const reason = this.#options.ineligibleReason();
    if (reason !== undefined) throw rejectionError(reason);
    if (this.#state === 'restoring') throw restoringError();
    if (this.#state === 'asking') throw rejectionError('it is already bootstrapping a cluster');
  }

  async #attemptBootstrap(mayBeEmpty: boolean): Promise<void> {
    const { host, address, archive } = this.#options;
    const { signal } = this.#stopController;
    this.#state = 'asking';
    let restorePlan: RestorePlan | undefined;
    try {
      const servers = await resolveServers(host, this.#options.servers, { mustBeCurrent: true });
      const replies = await this.#requireConsent(servers);
      this.#archiveCheckCount++;
      restorePlan = await archive?.check(servers).catch(async (error: unknown) => {
        // Make the others check the archive too, so that they stop suggesting a bootstrap. With `autoRestore` they do anyway.
        if (isBootstrapForbidden(error) && !archive.autoRestore)
          await Promise.all(servers.map(candidate => this.#requestConsent(candidate, CONSENT_REQUEST)));
        throw error;
      });
      if (restorePlan !== undefined) {
        // The other nodes query only these addresses, so they would not notice a restore by a node outside this list.
        const isKnownToPeers = [...this.#options.servers, ...restorePlan.members].includes(address);
        // This node must also be in `servers`, because the other nodes look for the new cluster only there.
        if (!replies.includes('self') || (!isKnownToPeers && !mayBeEmpty))
          throw rejectionError('another node will restore the cluster from the archive');
        await this.#requireConsent(restorePlan.members.filter(member => !servers.includes(member)));
      } else if (mayBeEmpty) {
        if (!replies.includes('empty')) this.#checkNoSharedName();
        // Another node may see data where this one sees none, for example because this one's mount point is empty.
        if (archive !== undefined) await this.#requireConsent(servers, CONSENT_REQUEST);
      }
      signal.throwIfAborted();
      if (restorePlan === undefined && mayBeEmpty) await this.#options.bootstrap();
    } catch (error) {
      this.#endAttempt(error);
      throw error;
    }
    if (restorePlan === undefined) return this.#endAttempt(undefined);
    [this.#state, this.lastFailure] = ['restoring', restoringError()];
    this.#restoreDone = restorePlan.restore(signal).catch((error: unknown) => this.#endAttempt(error));
    throw this.lastFailure;
  }

  /**
   * Call this if no other node has answered. Throws if the join list has a shared name, because DNS may resolve it to a
   * different machine on each node, and each node would then bootstrap its own cluster.
   */
  #checkNoSharedName(): void {
    const { servers, address } = this.#options;
    const name = servers.find(server => !isLoopbackMember(server) && !isSameAddress(server, address));
    if (name === undefined) return;
    throw new DqliteError('IO', `${name} leads only to this node, so DNS may not list the other nodes yet`, {
      hint: `list the address of each node in ${setting('join')}. For a single node, list ${address}`,
    });
  }

  #endAttempt(error: unknown): void {
    const { host, logger, archive } = this.#options;
    const isRejection = error instanceof DqliteError && error.code === 'SQLITE';
    const previous = this.lastFailure;
    this.#state = 'idle';
    const delayMs = backoffDelayMs(BACKOFF, this.#archiveCheckCount);
    // Add jitter, so that two nodes do not collide again.
    this.#nextAttemptMs = host.clock.monotonicMs() + delayMs / 2 + (host.random.uint32() % delayMs);
    this.lastFailure = undefined;
    if (error === undefined || this.#stopController.signal.aborted || (isRejection && archive?.autoRestore !== true))
      return;
    this.lastFailure = error instanceof DqliteError ? error : new DqliteError('IO', messageOf(error), { cause: error });
    const { message, hint } = this.lastFailure;
    if (!isRejection && message !== previous?.message)
      logger.error({ error: message, hint }, 'the cluster was not bootstrapped');
  }

  /** Rejects unless each server confirms that it is empty and idle. */
  async #requireConsent(
    servers: readonly string[],
    question = this.#options.archive === undefined ? CONSENT_REQUEST : CONSENT_REQUEST_WITH_ARCHIVE,
  ): Promise<Consent[]> {
    const replies = await Promise.all(servers.map(server => this.#requestConsent(server, question)));
    const rejections = replies.filter(reply => reply instanceof DqliteError);
    const rejection = rejections.find(({ sqliteCode }) => sqliteCode !== SQLITE_ERROR) ?? rejections[0];
    if (rejection !== undefined) throw rejection;
    return replies as Consent[];
  }

  async #requestConsent(server: string, isQuestion: number): Promise<DqliteError | Consent> {
    const { host, isSelf } = this.#options;
    const timeoutMs = isQuestion === CONSENT_REQUEST ? ARCHIVE_CONSENT_TIMEOUT_MS : undefined;
    const ask = async (connection: WireConnection): Promise<Consent> => {
      if (await isSelf(connection)) return 'self';
      await connection.call({ kind: 'found', isQuestion });
      return 'empty';
    };
    try {
      return await withConnection(host, server, ask, timeoutMs);
    } catch (error) {
      const code = [SQLITE_BUSY, SQLITE_CANTOPEN].find(
        candidate => error instanceof DqliteError && error.sqliteCode === candidate,
      );
      return rejectionError(`${server} is not waiting to be bootstrapped: ${messageOf(error)}`, code);
    }
  }
}
