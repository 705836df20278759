/** Streams a request's responses from any node with a replica. Moves to the next node if one fails, falls silent or loses its leader. */

import type { Timer } from '../../base/host/types.ts';
import { backoffDelayMs } from '../../base/lib/backoff.ts';
import { abortError, DqliteError } from '../../base/lib/errors.ts';
import { Queue } from '../../base/lib/queue.ts';
import { SQLITE_BUSY, SQLITE_CORRUPT, SQLITE_IOERR } from '../../base/lib/sqlite-codes.ts';
import { decodeResponse, encodeRequest, type Frame, type WireRequest } from '../../protocol/wire/index.ts';
import { resolvePromptly, sleep, type ClientHost } from '../host.ts';
import { waitAtGate } from '../pool/gate.ts';
import { WaitBudget } from '../pool/wait-budget.ts';
import { negotiateExtensions, WireConnection, type WireReply } from '../transport/connection.ts';
import { errorFromFailure } from '../transport/failure.ts';
import type { LeaderFinder } from '../transport/leader.ts';

/** Nodes send a heartbeat every second. */
const SILENCE_TIMEOUT_MS = 5000;
/** Reading from the connection pauses while more than this many bytes wait for the application. */
const MAX_QUEUED_BYTES = 256 * 1024;
const BACKOFF = { firstMs: 10, maxMs: 250 };

/** The state that all streams of one client share. */
export interface StreamContext {
  readonly host: ClientHost;
  readonly finder: LeaderFinder;
  readonly settings: { readonly connectTimeoutMs: number; readonly acquireTimeoutMs: number };
  /** Opens streams on shared sockets. If undefined, each stream opens a socket of its own. */
  readonly sockets?: { openStream(address: string): Promise<WireConnection> } | undefined;
  /** The open streams. Closing the client closes them. */
  readonly streams: Set<{ close(): void }>;
}

export interface NodeStreamOptions {
  /** The feature bits to request. */
  readonly optionalFeatures?: number;
  /** The name of the feature in error messages, such as "change feeds". */
  readonly featureName: string;
  /** Builds the request. It is called again for each new connection. */
  readonly request: () => WireRequest;
  readonly signal?: AbortSignal | undefined;
  /** Whether the search for a node continues beyond `acquireTimeoutMs`. */
  readonly resume: boolean;
}

export class NodeStream {
  readonly #context: StreamContext;
  readonly #options: NodeStreamOptions;
  #connection: WireConnection | undefined = undefined;
  #requestConnection: WireConnection | undefined = undefined;
  #queue = new Queue<{ readonly reply: WireReply; readonly bytes: number }>();
  #queuedBytes = 0;
  /** The addresses that remain to be tried in this round of the search for a node. */
  #untriedAddresses: string[] = [];
  readonly #errors = new Map<string, DqliteError>();
  /** The nodes that failed to read their pages since `clearDamagedNodes`. They are skipped, because they would fail again. */
  readonly #damagedNodes = new Map<string, DqliteError>();
  #searchRounds = 0;
  /** When the search for a responding node began. Undefined while a node responds. */
  #searchStartMs: number | undefined = undefined;
  /** The state of `tryAnotherNode`'s search: `looking` until every other node has been tried, then `exhausted`. */
  #alternativeSearch: 'unused' | 'looking' | 'exhausted' = 'unused';
  #silenceTimer: Timer | undefined = undefined;
  #wake: (() => void) | undefined = undefined;
  readonly #closeController = new AbortController();

  constructor(context: StreamContext, options: NodeStreamOptions) {
    this.#context = context;
    this.#options = options;
    context.streams.add(this);
    options.signal?.addEventListener('abort', this.close);
    if (options.signal?.aborted === true) this.close();
  }

  get closeSignal(): AbortSignal {
    return this.#closeController.signal;
  }

  /** Resolves with the next response other than a heartbeat, or undefined once closed. Rejects with DqliteError. Not reentrant. */
  async next(): Promise<WireReply | undefined> {
    const { signal } = this.#options;
    for (;;) {
      if (signal?.aborted === true) throw abortError(signal);
      if (this.closeSignal.aborted) return undefined;
      const queued = this.#queue.shift();
      if (queued !== undefined) {
        this.#queuedBytes -= queued.bytes;
        if (this.#queuedBytes <= MAX_QUEUED_BYTES / 2 && this.#connection?.error === undefined)
          this.#connection?.resume();
        this.#searchStartMs = undefined;
        return queued.reply;
      }
      const connection = this.#connection;
      if (connection === undefined) await this.#advanceSearch();
      else if (connection.error !== undefined) this.#handleFailure(connection.address, connection.error);
      else {
        if (this.#silenceTimer === undefined) this.#startSilenceTimer(connection);
        await this.#waitUntilWoken();
      }
    }
  }

  /** Discards the last response and switches to another node. Returns false instead if all nodes were tried since `keepCurrentNode`. */
  tryAnotherNode(): boolean {
    if (this.#alternativeSearch === 'exhausted') return false;
    if (this.#alternativeSearch === 'unused')
      this.#untriedAddresses = this.#knownAddresses().filter(to => to !== this.#connection?.address);
    if (this.#alternativeSearch === 'unused' && this.#untriedAddresses.length === 0) return false;
    this.#alternativeSearch = 'looking';
    this.#disconnect();
    return true;
  }

  /** Sends a follow-up request on the stream's connection. The request is lost if that connection is broken. */
  send(request: WireRequest): void {
    if (this.#requestConnection === undefined) return;
    encodeRequest(this.#requestConnection.writer, request);
    this.#requestConnection.sendOneWay();
  }

  keepCurrentNode(): void {
    this.#alternativeSearch = 'unused';
  }

  /** Lets damaged nodes be tried again. Call this once the stream has passed the position at which they failed. */
  clearDamagedNodes(): void {
    this.#damagedNodes.clear();
  }

  readonly close = (): void => {
    this.#closeController.abort();
    this.#context.streams.delete(this);
    this.#options.signal?.removeEventListener('abort', this.close);
    this.#disconnect();
    this.#wake?.();
  };

  /** Resolves when `work` does, or earlier when a message arrives or the stream is closed. */
  #waitUntilWoken(work?: Promise<void>): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#wake = resolve;
      work?.then(resolve, reject);
    });
  }

  /** Closes the connection if it stays silent while the application is waiting. */
  #startSilenceTimer(connection: WireConnection, wasSilent = false): void {
    const { receivedBytes } = connection;
    // Require two silent checks in a row: after a blocked event loop, the timer fires before the pending bytes are read.
    this.#silenceTimer = this.#context.host.clock.setTimer(SILENCE_TIMEOUT_MS / 2, () => {
      this.#silenceTimer = undefined;
      if (this.#queue.length > 0) return;
      const isSilent = connection.receivedBytes === receivedBytes;
      if (isSilent && wasSilent)
        connection.close(new DqliteError('CONNECTION', `no message for ${SILENCE_TIMEOUT_MS} ms`));
      else this.#startSilenceTimer(connection, isSilent);
    });
  }

  #disconnect(): void {
    this.#silenceTimer?.cancel();
    this.#silenceTimer = undefined;
    const connection = this.#connection;
    this.#connection = undefined;
    this.#queue = new Queue();
    this.#queuedBytes = 0;
    connection?.close();
  }

  /** Disconnects after a node's failure. Rethrows the error unless the request may succeed on another node. */
  #handleFailure(address: string, error: DqliteError): void {
    this.#disconnect();
    const code = error.code === 'SQLITE' ? (error.sqliteCode ?? 0) & 0xff : SQLITE_BUSY;
    if (code === SQLITE_IOERR || code === SQLITE_CORRUPT) this.#damagedNodes.set(address, error);
    else if (code !== SQLITE_BUSY) throw error;
    this.#errors.set(address, error);
  }

  #knownAddresses(): string[] {
    const { finder, host } = this.#context;
    const { embeddedAddress } = host;
    const { servers, members } = finder;
    // Start at a random server, to spread the streams of all clients over the configured servers.
    const first = host.random.uint32() % servers.length;
    const embeddedFirst = embeddedAddress === undefined ? [] : [embeddedAddress];
    return [...new Set([...embeddedFirst, ...servers.slice(first), ...servers.slice(0, first), ...members])];
  }

  async #advanceSearch(): Promise<void> {
    if (this.#searchStartMs === undefined) {
      this.#searchStartMs = this.#context.host.clock.monotonicMs();
      this.#searchRounds = 0;
      this.#errors.clear();
      if (this.#alternativeSearch !== 'looking') this.#untriedAddresses = [];
    }
    const address = this.#untriedAddresses.shift();
    await this.#waitUntilWoken(address === undefined ? this.#beginRound() : this.#open(address));
  }

  async #beginRound(): Promise<void> {
    const { host, settings, finder } = this.#context;
    const opening = host.gate?.opening();
    if (opening !== undefined)
      await (this.#options.resume
        ? opening
        : waitAtGate(opening, new WaitBudget(host.clock, settings.acquireTimeoutMs)));
    if (this.#alternativeSearch === 'looking') this.#alternativeSearch = 'exhausted';
    if (this.#searchRounds++ > 0) {
      const errors = [...this.#errors.values()];
      if (errors.some(({ code }) => code === 'CONFIGURATION')) await finder.checkClusterUnchanged();
      const isLate = host.clock.monotonicMs() - this.#searchStartMs! >= settings.acquireTimeoutMs;
      const isUnsupported = errors.some(({ code }) => code === 'UNSUPPORTED') && !errors.some(isTransient);
      if ((isLate && !this.#options.resume) || isUnsupported) throw this.#noNodeError(isUnsupported);
      await sleep(host.clock, backoffDelayMs(BACKOFF, this.#searchRounds - 2), true);
    }
    const all = await resolvePromptly(host, this.#knownAddresses());
    this.#untriedAddresses = all.filter(address => !this.#damagedNodes.has(address));
    if (this.#untriedAddresses.length === 0 && all.length > 0) throw this.#damagedNodes.get(all[0]!)!;
  }

  #noNodeError(isUnsupported: boolean): DqliteError {
    const { featureName } = this.#options;
    const reasons = Array.from(this.#errors, ([address, { message }]) => `${address}: ${message}`).join('; ');
    const hint = 'upgrade at least one voter or standby to dqlite-node';
    if (isUnsupported)
      return new DqliteError('UNSUPPORTED', `no server supports ${featureName} (${reasons})`, { hint });
    return new DqliteError('NO_LEADER', `no node can serve ${featureName} now (${reasons})`, {
      hint: 'check the cluster with dqlite-node status, then start again from the last position, or pass resume: true',
    });
  }

  async #open(address: string): Promise<void> {
    const { host, settings, finder, sockets } = this.#context;
    let connection: WireConnection | undefined;
    try {
      connection = await (sockets?.openStream(address) ??
        WireConnection.open(host.net, address, settings.connectTimeoutMs));
      if (this.closeSignal.aborted) return connection.close();
      this.#connection = connection;
      const timer = connection.closeAfter(host.clock, settings.connectTimeoutMs);
      const isSupported = await negotiateExtensions(connection, this.#options.optionalFeatures).finally(() =>
        timer.cancel(),
      );
      finder.checkCluster(connection);
      if (!isSupported) throw new DqliteError('UNSUPPORTED', 'it runs C dqlite');
      if (connection.error !== undefined) throw connection.error;
      this.#startStreaming(connection);
    } catch (error) {
      if (!(error instanceof DqliteError)) throw error;
      if (!this.closeSignal.aborted) this.#handleFailure(address, error);
    }
  }

  #startStreaming(connection: WireConnection): void {
    const message = ({ type, schema, body }: Frame): boolean => {
      if (connection !== this.#connection) return false;
      const reply = decodeResponse(type, schema, body);
      if (reply.kind === 'failure') {
        connection.close(errorFromFailure(reply, undefined));
        return false;
      }
      const clusterError = this.#context.finder.adoptCluster(connection);
      if (clusterError !== undefined) connection.close(clusterError);
      else if (reply.kind === 'empty') this.#searchStartMs = undefined;
      else {
        this.#queue.push({ reply, bytes: body.length });
        this.#queuedBytes += body.length;
        if (this.#queuedBytes > MAX_QUEUED_BYTES) connection.pause();
        this.#wake?.();
      }
      return false;
    };
    this.#requestConnection = connection;
    encodeRequest(connection.writer, this.#options.request());
    connection.submit({ message, broken: () => connection === this.#connection && this.#wake?.() });
  }
}

/** Whether a later attempt on the same node may succeed. */
const isTransient = ({ code }: DqliteError): boolean => code !== 'UNSUPPORTED' && code !== 'CONFIGURATION';
