/** State shared by the parts of the witness driver: the node, its witness setting, its stores, and background tasks. */

import { FileError, sleep, type Clock } from '../../../base/host/index.ts';
import { backoffDelayMs, type Backoff } from '../../../base/lib/backoff.ts';
import { DqliteError } from '../../../base/lib/errors.ts';
import type { MembershipChange, RaftPeer, RaftErrorCode, ServerRole, RaftServer } from '../../raft/index.ts';
import type { DiskMonitor } from '../disk-monitor.ts';
import type { RaftLoop } from '../raft-loop.ts';
import type { FinishCallback } from '../raft-requests.ts';
import type { LeaderMonitorOptions } from '../leader-monitor.ts';
import { decodeSetting, encodeSetting, isNewer, SETTING_KEY, type KeyValueFile, type WitnessSetting } from './notes.ts';
import { WitnessStore, type OpenStore } from './store.ts';

export interface WitnessOptions {
  readonly file: KeyValueFile;
  readonly open: OpenStore;
  /** Sends WITNESSSYNC. Resolves with the response, 'unsupported', or undefined if there is none. Never rejects. */
  readonly sendSyncRequest: (address: string, json: string) => Promise<string | undefined>;
  /** The witness location from the node's options, if any. */
  readonly configuredLocation: string | undefined;
  /** Whether this node, as the leader, automatically promotes a second member to voter. */
  readonly promotesSecondVoter: boolean;
  /** Returns the id of the cluster whose archive this node was restored from. */
  readonly restoredFrom: () => string | undefined;
  /** Returns whether this node has the address of a member of that cluster. */
  readonly replacesOrigin: () => boolean;
}

export interface WitnessedNode extends RaftLoop {
  readonly disk: DiskMonitor;
  /** Whether this node leads, and its commits or reads are overdue because of a slow link. */
  readonly hasSlowLink: boolean;
  readonly identity: { readonly id: string | undefined };
  changeMembership(change: MembershipChange, finished: FinishCallback): void;
  renewConfiguration(finished: FinishCallback): void;
  confirmLeadership(confirmed: (leads: boolean) => void): void;
}

/** The interval between routine checks. It exceeds a minute, so that there is at most one check in any minute. */
export const CHECK_INTERVAL_MS = 61_000;
/** The retry backoff for tasks that use the witness store. */
export const STORE_BACKOFF: Backoff = { firstMs: 500, maxMs: 30_000 };
/** Maximum number of open stores: one each for the setting, the binding, and a location that is being tested. */
const MAX_OPEN_STORES = 3;
const CLUSTER_ID_WAIT_TICKS = 6;

export class WitnessContext {
  readonly node: WitnessedNode;
  readonly options: WitnessOptions & LeaderMonitorOptions;
  setting: WitnessSetting | undefined;
  /** The open stores by location, least recently used first. */
  readonly #stores = new Map<string, WitnessStore>();

  constructor(node: WitnessedNode, options: WitnessOptions & LeaderMonitorOptions) {
    this.node = node;
    this.options = options;
    this.setting = decodeSetting(options.file.note(SETTING_KEY));
  }

  get nowMs(): number {
    return this.node.clock.monotonicMs();
  }

  /** The members of the latest configuration, without this node. */
  get otherMembers(): readonly RaftServer[] {
    const { configuration, id } = this.node.raft;
    return configuration.servers.filter(server => server.id !== id);
  }

  /** Returns whether `sender` may be a member. A node missing from its own configuration is catching up, and accepts anyone. */
  mayBeMember(sender: string): boolean {
    const { configuration, leader, id } = this.node.raft;
    const ids = configuration.servers.map(server => server.id);
    return !ids.includes(id) || [...ids, leader?.id].some(known => String(known) === sender);
  }

  /** Waits a few ticks at most for the cluster id, which the members of a new cluster may not have learned yet. */
  async waitForClusterId(): Promise<void> {
    const { node, options } = this;
    for (let tick = 0; tick < CLUSTER_ID_WAIT_TICKS && node.identity.id === undefined; tick++) {
      await sleep(node.clock, options.heartbeatMs);
    }
  }

  /** Returns the store at `location`, opening it if necessary. Throws DqliteError if the cluster has no id yet. */
  storeAt(location: string): WitnessStore {
    const { identity, clock, isStopped } = this.node;
    if (isStopped) throw new DqliteError('CLOSED', 'the node is stopping');
    if (identity.id === undefined)
      throw new DqliteError('CONFIGURATION', 'the cluster has no id yet', { hint: 'retry' });
    const store = this.#stores.get(location) ?? new WitnessStore(location, identity.id, this.options.open, clock);
    this.#stores.delete(location);
    this.#stores.set(location, store);
    for (const unused of [...this.#stores.values()].slice(0, -MAX_OPEN_STORES)) {
      this.#stores.delete(unused.location);
      void unused.close();
    }
    return store;
  }

  /** Changes the role of a member. Rejects with DqliteError. */
  async assignRole({ id, address }: RaftPeer, role: ServerRole): Promise<void> {
    const error = await new Promise<RaftErrorCode | undefined>(resolve =>
      this.node.changeMembership({ kind: 'assign', id, role }, resolve),
    );
    if (error !== undefined) throw new DqliteError('CONFIGURATION', `${address} could not become a ${role} (${error})`);
    this.node.logger.info({ member: address, role, reason: 'the cluster has a witness' }, 'a member has another role');
  }

  /** Resolves with whether a majority still follows this node. With two voters, that shows that the peer is up. */
  confirmLeadership(): Promise<boolean> {
    return new Promise(resolve => this.node.confirmLeadership(resolve));
  }

  /** Adopts a setting if it is newer than this node's. Rejects with FileError. */
  async adoptSetting(setting: WitnessSetting | undefined): Promise<void> {
    const previous = this.setting;
    if (setting === undefined || !isNewer(setting, previous)) return;
    this.setting = setting;
    this.node.guardedStep({ kind: 'witnessUsed' });
    await this.writeIdFile({ [SETTING_KEY]: encodeSetting(setting) });
    const { location } = setting;
    if (location !== previous?.location) this.node.logger.info({ location: location ?? 'none' }, 'the witness changed');
  }

  /** Durably writes these lines to `dqlite-node-id`. Rejects with FileError, or DqliteError if the node has stopped. */
  async writeIdFile(lines: Readonly<Record<string, string | undefined>>): Promise<void> {
    const { raft, isStopped } = this.node;
    if (isStopped) throw new DqliteError('CLOSED', 'the node is stopping');
    await this.options.file.write({ id: raft.id, address: raft.address }, lines);
  }

  async close(): Promise<void> {
    await Promise.all([...this.#stores.values()].map(store => store.close()));
  }
}

/** Returns the message of a store, disk or member failure. Rethrows any other error, because it indicates a bug. */
export function describeFailure(error: unknown): string {
  if (error instanceof FileError) return error.message;
  if (!(error instanceof DqliteError)) throw error;
  return error.hint === undefined ? error.message : `${error.message}: ${error.hint}`;
}

/** A background task whose runs never overlap, with a growing backoff after failures. */
export class BackgroundTask {
  readonly #node: Pick<RaftLoop, 'fail'> & { readonly clock: Clock };
  readonly #backoff: Backoff;
  #failures = 0;
  #isRunning = false;
  dueMs = 0;
  /** Why the last run failed. */
  problem: string | undefined = undefined;

  constructor(node: RaftLoop, backoff: Backoff) {
    this.#node = node;
    this.#backoff = backoff;
  }

  /** Starts `work` if it is due and not running. After a success it is due again in `intervalMs`. */
  run(work: () => Promise<void>, intervalMs = 0): void {
    const { clock } = this.#node;
    if (this.#isRunning || clock.monotonicMs() < this.dueMs) return;
    this.#isRunning = true;
    this.dueMs = Infinity;
    const end = (problem: string | undefined, pauseMs: number): void => {
      this.#isRunning = false;
      this.problem = problem;
      this.#failures = problem === undefined ? 0 : this.#failures + 1;
      this.dueMs = Math.min(this.dueMs, clock.monotonicMs() + pauseMs);
    };
    work()
      .then(
        () => end(undefined, intervalMs),
        (error: unknown) => end(describeFailure(error), backoffDelayMs(this.#backoff, this.#failures)),
      )
      .catch((error: unknown) => this.#node.fail(error));
  }

  /** Makes the work due now, or as soon as the current run ends. */
  reset(): void {
    this.dueMs = 0;
    this.#failures = 0;
  }
}
