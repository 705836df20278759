/**
 * The records of one cluster in the witness's store (raft and disk spec section 5.13). Every record is created once and
 * never changed. Names sort from the newest configuration to the oldest, so one short listing finds the newest.
 */

import type { Clock, ObjectStore, Random } from '../../../base/host/types.ts';
import { decodeUtf8, encodeUtf8 } from '../../../base/lib/bytes.ts';
import { DqliteError, messageOf } from '../../../base/lib/errors.ts';
import type { WitnessDecision, LogIndex } from '../../raft/index.ts';
import { newClusterId as randomId } from '../cluster-identity.ts';
import type { WitnessBinding } from './notes.ts';

/** Opens the object store at `location`. Rejects with DqliteError if the location or its credentials are invalid. */
export type OpenStore = (location: string) => Promise<ObjectStore>;

/** What the store shows for a configuration. */
export type WitnessKeyStatus =
  /** The configuration is armed. `committed` is the winner's commit index at its claim; 0 without a claim. */
  | { readonly kind: 'armed'; readonly decision: WitnessDecision | undefined; readonly committed: LogIndex }
  /** The arming record or the store id is missing, so a decision may have been deleted too. */
  | { readonly kind: 'missing' }
  /** The cluster has committed a later configuration. */
  | { readonly kind: 'superseded' }
  /** The keys of this setting version are out of use, after `recover` or a change of the setting. */
  | { readonly kind: 'retired' };

/** An index that no configuration reaches. A record with it supersedes all others. */
const SUPERSEDING_INDEX: LogIndex = Number.MAX_SAFE_INTEGER;
const REQUEST_TIMEOUT_MS = 5000;
/** The number of configurations whose records are kept. */
const KEPT_CONFIGURATIONS = 8;
const LIST_LIMIT = 200;
/** Probe objects older than this are no longer in use, even allowing for clock skew, and can be removed. */
const PROBE_EXPIRY_MS = 3_600_000;
const RACING_CREATES = 4;
export const PROBE_NAME: RegExp = /^probe-\d+-[\da-f]{32}$/;
const RECORD_NAME = /^(\d{16})\.(armed|committed|decision)$/;

const newestFirstName = (number: number): string => String(SUPERSEDING_INDEX - number).padStart(16, '0');
const armingRecord = ({ storeId, voters }: WitnessBinding): string => `${storeId} ${voters}`;
const fulfilledValues = <T>(results: readonly PromiseSettledResult<T>[]): T[] =>
  results.flatMap(result => (result.status === 'fulfilled' ? [result.value] : []));

export const unknownStoreError = (location: string): DqliteError =>
  new DqliteError('IO', `the witness ${location} has no record of this cluster`, {
    hint: 'check that the share is mounted. If the store was emptied, run "dqlite-node cluster witness" with this location again',
  });

/** A cluster's records in the witness store. Methods reject with DqliteError IO if the store fails or times out. */
export class WitnessStore {
  readonly location: string;
  readonly #open: OpenStore;
  readonly #keyPrefix: string;
  readonly #clock: Clock;
  #objectStore: Promise<ObjectStore> | undefined = undefined;
  #isClosed = false;

  constructor(location: string, cluster: string, open: OpenStore, clock: Clock) {
    this.location = location;
    this.#open = open;
    this.#keyPrefix = `witness-${cluster}/`;
    this.#clock = clock;
  }

  /** Resolves with the store's id. A store without an id gets a new one. */
  async ensureId(random: Random): Promise<string> {
    const name = `${this.#keyPrefix}id`;
    if ((await this.id()) === undefined) await this.#create(name, randomId(random));
    const id = await this.id();
    if (id === undefined || !/^[\da-f]{32}$/.test(id)) throw this.#error(`${name} is missing or invalid`);
    return id;
  }

  /** Verifies that this node can create an object and that a duplicate create fails. Each node must check its own access. */
  async verifyStore(random: Random): Promise<void> {
    const probe = await this.createProbe(random);
    const name = this.#keyPrefix + probe;
    const isCreatedTwice = await this.#create(name, 'second');
    const text = await this.#read(name);
    this.removeProbe(probe).catch(() => {});
    if (!isCreatedTwice && text === 'first') return;
    throw new DqliteError('CONFIGURATION', `${this.location} overwrites an object that must be created only once`, {
      hint: 'use a directory, or an S3 server that supports If-None-Match',
    });
  }

  /** Creates a test object under a new name: a server can reject an existing name without checking permissions or space. */
  async createProbe(random: Random): Promise<string> {
    const probe = this.#newProbeName(random);
    await this.#create(this.#keyPrefix + probe, 'first');
    return probe;
  }

  /**
   * Sends concurrent creates of one new test object. Resolves with the results of those that did not fail, or with none if
   * the store id leaves doubt about which store has answered. Never rejects.
   */
  async raceCreates(random: Random): Promise<boolean[]> {
    const [before] = await Promise.allSettled([this.id()]);
    // The mount point of an unmounted share would pass the test in its place.
    if (before.status === 'fulfilled' && before.value === undefined) return [];
    const probe = this.#newProbeName(random);
    const creates = Array.from({ length: RACING_CREATES }, (_, i) => this.#create(this.#keyPrefix + probe, String(i)));
    const results = await Promise.allSettled(creates);
    this.removeProbe(probe).catch(() => {});
    const created = fulfilledValues(results);
    if (created.filter(Boolean).length < 2) return before.status === 'fulfilled' ? created : [];
    // An atomic store also accepts two creates if it is emptied, mounted or unmounted between them. A failed read is no
    // evidence of that.
    const [after] = await Promise.allSettled([this.id()]);
    const ids = fulfilledValues([before, after]);
    return ids.every(id => id !== undefined && id === ids[0]) ? created : [];
  }

  async hasProbe(probe: string): Promise<boolean> {
    return (await this.#read(this.#keyPrefix + probe)) !== undefined;
  }

  async removeProbe(probe: string): Promise<void> {
    await this.#request(objects => objects.remove([this.#keyPrefix + probe]));
  }

  id(): Promise<string | undefined> {
    return this.#read(`${this.#keyPrefix}id`);
  }

  async arm(binding: WitnessBinding): Promise<void> {
    await this.#create(this.#recordName(binding, 'armed'), armingRecord(binding));
  }

  /**
   * Reads the decision, after creating it from `proposal` if a proposal is given and no decision exists. The store id is read
   * before and after, because a share can be unmounted at any time. The arming record is read last: if it still exists, no
   * earlier decision has been removed.
   */
  async decide(
    binding: WitnessBinding,
    proposal: WitnessDecision | undefined,
    committed: LogIndex,
  ): Promise<WitnessKeyStatus> {
    const name = this.#recordName(binding, 'decision');
    if ((await this.id()) !== binding.storeId) return { kind: 'missing' };
    let failure: unknown;
    const proposed = proposal === 'closed' ? proposal : `${proposal} ${committed}`;
    // A create that fails may have taken effect, and some servers report a lost race as an error.
    if (proposal !== undefined) await this.#create(name, proposed).catch(error => (failure = error));
    const text = await this.#read(name);
    const [isArmed, id, newest] = await Promise.all([
      this.#isArmed(binding),
      this.id(),
      this.newestIndex(binding.version),
    ]);
    if (id !== binding.storeId) return { kind: 'missing' };
    if (newest > binding.index) return { kind: newest === SUPERSEDING_INDEX ? 'retired' : 'superseded' };
    if (!isArmed) return { kind: 'missing' };
    if (text === undefined) {
      if (proposal !== undefined) throw failure ?? this.#error(`${name} is missing after it was created`);
      return { kind: 'armed', decision: undefined, committed: 0 };
    }
    if (text === 'closed') return { kind: 'armed', decision: text, committed: 0 };
    const [, winner = '', index] = /^(\d+) (\d+)$/.exec(text) ?? [];
    if (!binding.voters.split(',').includes(winner)) throw this.#error(`${name} names no voter`);
    return { kind: 'armed', decision: BigInt(winner), committed: Number(index) };
  }

  /** Checks in one request that this configuration is the newest, is armed, and has no decision. */
  async isUndecided({ version, index }: WitnessBinding): Promise<boolean> {
    const records = (await this.#listRecords(version, KEPT_CONFIGURATIONS)).filter(record => record.index >= index);
    const isArmed = records.some(({ kind }) => kind === 'armed');
    return isArmed && records.every(record => record.index === index && record.kind !== 'decision');
  }

  /** Records that a configuration with these voters is committed, so that an old copy of a directory can be recognized. */
  async recordCommitted(version: number, index: LogIndex, voters: string): Promise<void> {
    await this.#create(this.#recordName({ version, index }, 'committed'), voters);
  }

  /** Marks all configurations under this version of the setting as superseded. `replaced` also excludes their voters. */
  retire(version: number, reason: 'retired' | 'replaced' = 'retired'): Promise<void> {
    return this.recordCommitted(version, SUPERSEDING_INDEX, reason);
  }

  /** Resolves with whether a recovered or restored cluster has replaced the one that used this version of the setting. */
  async isReplaced(version: number): Promise<boolean> {
    return (await this.#read(this.#recordName({ version, index: SUPERSEDING_INDEX }, 'committed'))) === 'replaced';
  }

  /** Resolves with whether the newest configuration has one voter, or a voter has claimed it. */
  async hasSurvivor(version: number): Promise<boolean> {
    const records = await this.#listRecords(version, KEPT_CONFIGURATIONS);
    const index = records.find(record => record.index !== SUPERSEDING_INDEX)?.index;
    if (index === undefined) return false;
    const decision = await this.#read(this.#recordName({ version, index }, 'decision'));
    if (decision !== undefined) return decision !== 'closed';
    return (await this.#read(this.#recordName({ version, index }, 'committed')))?.split(',').length === 1;
  }

  /** Resolves with the newest configuration that `recordCommitted` has recorded, and the ids of its voters. */
  async newestCommitted(version: number): Promise<{ index: LogIndex; voters: string[] } | undefined> {
    const records = await this.#listRecords(version, KEPT_CONFIGURATIONS);
    const newest = records.find(({ index, kind }) => kind === 'committed' && index !== SUPERSEDING_INDEX);
    return newest && { index: newest.index, voters: (await this.#read(newest.name))?.split(',') ?? [] };
  }

  /** Resolves with the index of the newest recorded configuration; 0 if there is none. */
  async newestIndex(version: number): Promise<LogIndex> {
    return (await this.#listRecords(version, KEPT_CONFIGURATIONS))[0]?.index ?? 0;
  }

  /** Removes the records of old configurations, arming records first, so that no node can decide an old key again. */
  async prune(version: number): Promise<void> {
    const records = await this.#listRecords(version, LIST_LIMIT);
    const oldest = [...new Set(records.map(({ index }) => index))][KEPT_CONFIGURATIONS - 1] ?? 0;
    const old = records.filter(({ index }) => index < oldest);
    for (const group of [old.filter(({ kind }) => kind === 'armed'), old.filter(({ kind }) => kind !== 'armed')]) {
      if (group.length > 0) await this.#request(objects => objects.remove(group.map(({ name }) => name)));
    }
  }

  /** Removes expired probe objects left behind by a restart or a failed request. */
  async pruneProbes(): Promise<void> {
    // Probes are in the same directory as the store id. A directory of their own could be removed as empty during a create.
    const directory = this.#keyPrefix;
    const listed = await this.#request(objects => objects.list(directory, { after: 'probe-', limit: LIST_LIMIT }));
    const old = listed.filter(
      ({ name }) => Number(/^probe-(\d+)-/.exec(name)?.[1]) < this.#clock.wallMs() - PROBE_EXPIRY_MS,
    );
    if (old.length > 0) await this.#request(objects => objects.remove(old.map(({ name }) => directory + name)));
  }

  /** Resolves with the newest version of the setting that has records. */
  async newestVersion(): Promise<number | undefined> {
    const listed = await this.#request(objects => objects.list(this.#keyPrefix, { limit: KEPT_CONFIGURATIONS }));
    const directory = listed.find(({ name }) => /^\d{16}\/$/.test(name));
    return directory && SUPERSEDING_INDEX - Number(directory.name.slice(0, -1));
  }

  /** Closes the newest armed configuration. Resolves with its decision; undefined if none is armed. */
  async closeNewest(): Promise<string | undefined> {
    const version = await this.newestVersion();
    if (version === undefined) return undefined;
    const armed = (await this.#listRecords(version, LIST_LIMIT)).find(({ kind }) => kind === 'armed');
    if (armed === undefined) return undefined;
    const name = this.#recordName({ version, index: armed.index }, 'decision');
    await this.#create(name, 'closed');
    return (await this.#read(name))?.split(' ')[0];
  }

  /** Closes the store, so that all pending and later requests fail. This method never rejects. */
  async close(): Promise<void> {
    this.#isClosed = true;
    const objects = await this.#objectStore?.catch(() => undefined);
    await objects?.close?.();
  }

  #newProbeName(random: Random): string {
    return `probe-${Math.floor(this.#clock.wallMs())}-${randomId(random)}`;
  }

  #recordName({ version, index }: Pick<WitnessBinding, 'version' | 'index'>, kind: string): string {
    return `${this.#keyPrefix}${newestFirstName(version)}/${newestFirstName(index)}.${kind}`;
  }

  async #isArmed(binding: WitnessBinding): Promise<boolean> {
    return (await this.#read(this.#recordName(binding, 'armed'))) === armingRecord(binding);
  }

  async #listRecords(version: number, limit: number): Promise<{ name: string; index: LogIndex; kind: string }[]> {
    const directory = `${this.#keyPrefix}${newestFirstName(version)}/`;
    const listed = await this.#request(objects => objects.list(directory, { limit }));
    return listed.flatMap(({ name }) => {
      const [, number, kind] = RECORD_NAME.exec(name) ?? [];
      return kind === undefined ? [] : [{ name: directory + name, index: SUPERSEDING_INDEX - Number(number), kind }];
    });
  }

  #create(name: string, text: string): Promise<boolean> {
    return this.#request(objects => objects.create(name, encodeUtf8(`${text}\n`)));
  }

  async #read(name: string): Promise<string | undefined> {
    const bytes = await this.#request(objects => objects.read(name));
    return bytes && decodeUtf8(bytes).trim();
  }

  #request<T>(work: (objects: ObjectStore) => Promise<T>): Promise<T> {
    if (this.#isClosed) return Promise.reject(this.#error('the connection was closed'));
    this.#objectStore ??= this.#open(this.location).catch((error: unknown) => {
      this.#objectStore = undefined;
      throw error;
    });
    const working = this.#objectStore.then(work);
    return new Promise((resolve, reject) => {
      const timer = this.#clock.setTimer(REQUEST_TIMEOUT_MS, () =>
        reject(this.#error(`no response within ${REQUEST_TIMEOUT_MS} ms`)),
      );
      working
        .then(resolve, (error: unknown) => reject(this.#error(messageOf(error), error)))
        .finally(() => timer.cancel());
    });
  }

  #error(reason: string, cause?: unknown): DqliteError {
    const hint = cause instanceof DqliteError ? cause.hint : undefined;
    return new DqliteError('IO', `the witness ${this.location} cannot be used: ${reason}`, { cause, hint });
  }
}
