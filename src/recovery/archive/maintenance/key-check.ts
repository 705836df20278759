/**
 * Keeps every archive key readable with each of the node's secrets, and reports failures. This includes the keys of the clusters
 * that this cluster was restored from, because their archives hold its earlier restore points.
 *
 * Every node runs the check at startup and whenever its secrets change, because nodes have different secrets during a rotation.
 */

import { wrappingKeyId } from '../../../base/host/index.ts';
import { messageOf } from '../../../base/lib/errors.ts';
import type { Finding } from '../../../base/lib/finding.ts';
import { HOUR_MS, MINUTE_MS, type ArchiverOptions } from '../archived-node.ts';
import { readClusterRecord } from '../cluster-record.ts';
import { storeKeys, type Keyring } from '../keys.ts';
import type { ChunkWriter } from '../write/chunk-writer.ts';

const INTERVAL_MS = HOUR_MS;
/** The check interval while a key is unreadable. It is short because another node or the operator may fix the key. */
const UNREADABLE_INTERVAL_MS = MINUTE_MS;
/** After a failure, the pause doubles from this time up to a minute. */
const MIN_RETRY_DELAY_MS = 1000;

interface CheckFailure {
  readonly message: string;
  readonly retryDelayMs: number;
}

export class KeyCheck {
  readonly #options: ArchiverOptions;
  readonly #writer: ChunkWriter;
  readonly #wake: () => void;
  /** The keys of the clusters that this one was restored from, in case the old secret is removed during an outage. */
  readonly #ancestorKeys = new Map<string, Keyring>();
  /** The IDs of the secrets under which all readable keys are stored. Undefined until a check has succeeded. */
  #storedWrappingKeyIds: readonly string[] | undefined = undefined;
  /** A path pattern (`<cluster>/keys/<id>-*`) for each key that no secret decrypts. */
  #unreadableKeys: readonly string[] = [];
  #failure: CheckFailure | undefined = undefined;
  #isReadingAncestors = false;
  #isRunning = false;
  #nextCheckMs = 0;

  constructor(options: ArchiverOptions, writer: ChunkWriter, wake: () => void) {
    this.#options = options;
    this.#writer = writer;
    this.#wake = wake;
  }

  get findings(): Finding[] {
    const names = this.#options.secrets().map(wrappingKeyId);
    if (this.#unreadableKeys.length > 0) {
      const message =
        `no secret of this node decrypts ${this.#unreadableKeys.join(', ')} in ${this.#options.objects.name}, so some restore points are unreadable: ` +
        'add the earlier secret to the secret file as its second line. If that secret is lost, move these keys out of the archive';
      return [{ kind: 'archive-key-unreadable', severity: 'problem', message }];
    }
    const isStored = names.map(name => this.#storedWrappingKeyIds?.includes(name) === true);
    if (isStored.every(Boolean)) {
      const message = `each of this node's ${names.length} secrets decrypts the whole archive: the archive does not need the old secret`;
      return names.length > 1 ? [{ kind: 'secret-rotation', severity: 'warning', message }] : [];
    }
    // Until the first check, the writer reports whether the cluster's own archive is usable.
    const isKnown =
      this.#storedWrappingKeyIds !== undefined || (this.#failure !== undefined && this.#isReadingAncestors);
    if (!isKnown && names.length === 1) return [];
    const reason = this.#failure === undefined ? '' : ` (${this.#failure.message})`;
    const message = `the archive's keys are not yet stored under every secret of this node${reason}: keep the old secret`;
    return [{ kind: 'archive-key-pending', severity: isKnown && !isStored[0] ? 'problem' : 'warning', message }];
  }

  secretsChanged(): void {
    this.#nextCheckMs = 0;
    this.#wake();
  }

  /** Starts a check if one is due. Returns the monotonic time at which to call it again. */
  tick(): number {
    if (this.#isRunning) return Infinity;
    if (this.#options.clock.monotonicMs() < this.#nextCheckMs) return this.#nextCheckMs;
    void this.#run();
    return Infinity;
  }

  async #run(): Promise<void> {
    [this.#isRunning, this.#nextCheckMs] = [true, Infinity];
    let delayMs: number;
    try {
      await this.#check();
      this.#failure = undefined;
      delayMs = this.#unreadableKeys.length > 0 ? UNREADABLE_INTERVAL_MS : INTERVAL_MS;
    } catch (error) {
      delayMs = Math.min(MINUTE_MS, 2 * (this.#failure?.retryDelayMs ?? MIN_RETRY_DELAY_MS / 2));
      this.#failure = { message: messageOf(error), retryDelayMs: delayMs };
    }
    // Keep the earlier deadline that `secretsChanged` sets if it was called during the check.
    this.#nextCheckMs = Math.min(this.#nextCheckMs, this.#options.clock.monotonicMs() + delayMs);
    this.#isRunning = false;
    if (delayMs < INTERVAL_MS || this.#nextCheckMs === 0) this.#wake();
  }

  async #check(): Promise<void> {
    const { objects, logger } = this.#options;
    const secrets = this.#options.secrets();
    if (secrets.length === 0) return;
    this.#isReadingAncestors = false;
    const keyrings = new Map<string, Keyring>([[this.#writer.cluster, await this.#writer.keys(true)]]);
    let cluster = (await this.#originOf(this.#writer.cluster)) ?? this.#options.node.restoredFrom?.cluster;
    this.#isReadingAncestors = true;
    for (; cluster !== undefined && !keyrings.has(cluster); cluster = await this.#originOf(cluster)) {
      const keyring = await storeKeys(objects, cluster, secrets, await this.#knownKeysOf(cluster));
      this.#ancestorKeys.set(cluster, keyring);
      keyrings.set(cluster, keyring);
    }
    const unreadable = [...keyrings].flatMap(([id, keyring]) => keyring.unreadable.map(key => `${id}/keys/${key}-*`));
    if (unreadable.length > 0 && unreadable.join() !== this.#unreadableKeys.join()) {
      logger.error(
        { place: objects.name, keys: unreadable.join() },
        'no secret of this node decrypts these archive keys: new commits use another key, and earlier restore points need the earlier secret',
      );
    }
    [this.#storedWrappingKeyIds, this.#unreadableKeys] = [secrets.map(wrappingKeyId), unreadable];
  }

  /** Returns an ancestor's cached keys, unless its archive was deleted: writing the keys back would recreate it. */
  async #knownKeysOf(cluster: string): Promise<Keyring | undefined> {
    const known = this.#ancestorKeys.get(cluster);
    if (known === undefined) return undefined;
    const listed = await this.#options.objects.list(`${cluster}/keys/`, { limit: 1 });
    return listed.length > 0 ? known : undefined;
  }

  async #originOf(cluster: string): Promise<string | undefined> {
    const origin = (await readClusterRecord(this.#options.objects, cluster))?.origin;
    return origin?.kind === 'restored' ? origin.cluster : undefined;
  }
}
