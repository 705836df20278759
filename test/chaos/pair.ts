/**
 * Two machines and a witness. Each round starts with a protected pair and has one fault, while the simulator's clients
 * check that no acknowledged write is lost and no read is stale. Afterwards the pair must become protected by itself.
 *
 * `npm run chaos -- --witness s3` uses SeaweedFS as the witness, and `--witness directory` a shared directory. The run
 * prints the failover times. `--leases` turns leases on, `--fault PATTERN` selects faults, and `--supervisor` runs an
 * application (`pair-application.ts`).
 */

import assert from 'node:assert/strict';
import type { ClusterStatus } from '../../src/client/cluster/index.ts';
import { SeededRandom } from '../../src/base/lib/random.ts';
import { SteadyWriter } from '../support/cluster/steady-writer.ts';
import { statusShowing } from '../support/cluster/witness.ts';
import { median } from '../support/median.ts';
import { MAIN } from '../support/paths.ts';
import type { Scope } from '../support/temporary.ts';
import { CheckedCluster } from './checked-cluster.ts';
import { Clients } from './clients.ts';
import { Lan } from './lan.ts';
import { Machine } from './machine.ts';
import { pairFaults, type PairFault } from './pair-faults.ts';
import { startStore, type StoreKind } from './witness-store.ts';

export interface PairOptions {
  readonly seed: number;
  readonly seconds: number;
  readonly folder: string;
  readonly report: (line: string) => void;
  readonly store: StoreKind;
  readonly leases: boolean;
  /** Selects the faults by name. Each of them then happens at least once. */
  readonly only: RegExp | undefined;
}

const NAMES = ['m1', 'm2'];
/** Voters read the store once a minute, and a flapping member is promoted only after a pause. */
export const RECOVERY_MS = 240_000;

/** Yields the selected faults in turn, from a random one on, until the time is over. */
export function* rounds<Fault extends { readonly name: string }>(
  all: readonly Fault[],
  { seed, seconds, only }: PairOptions,
): Generator<Fault> {
  const faults = all.filter(({ name }) => only?.test(name) ?? true);
  assert.ok(faults.length > 0, `--fault must match one of: ${all.map(({ name }) => name).join(', ')}`);
  const endMs = performance.now() + seconds * 1000;
  for (let round = 0; performance.now() < endMs || (only !== undefined && round < faults.length); round++) {
    yield faults[(seed + round) % faults.length]!;
  }
}

export class PairChaos extends CheckedCluster {
  override readonly members: Machine[] = [];
  readonly #options: PairOptions;
  /** The longest pause of the writes in each round, by fault. */
  readonly #pausesMs = new Map<string, number[]>();

  constructor(scope: Scope, options: PairOptions) {
    super(scope, options.folder);
    this.#options = options;
  }

  override async run(): Promise<void> {
    await super.run();
    for (const [name, pausesMs] of this.#pausesMs) {
      const [typical, longest] = [median(pausesMs), Math.max(...pausesMs)].map(Math.round);
      this.#options.report(`${name}: writes paused for ${typical} ms (median), at most ${longest} ms`);
    }
  }

  protected override async play(): Promise<void> {
    const { folder, seed, leases, report } = this.#options;
    const lan = await Lan.create(NAMES);
    const store = await startStore(this.#options.store, this.scope, lan, folder);
    const args = [
      '--insecure',
      '--witness',
      store.location,
      '--snapshot-trailing',
      '200',
      '--snapshot-threshold',
      '1000',
    ];
    if (leases) args.push('--leases');
    const common = { lan, folder, main: MAIN, args, servers: () => this.servers, died: this.violated };
    this.members.push(...NAMES.map(name => new Machine({ ...common, name })));
    await Promise.all(this.members.map(machine => machine.start()));
    await this.admin.bootstrap();
    await this.#protected();
    const writer = await SteadyWriter.start(await this.client('client.db'));
    const random = new SeededRandom(seed);
    const faults = pairFaults({
      ...{ scope: this.scope, lan, store, writer, random, report },
      shows: (what, isShown) => statusShowing(this.servers, what, isShown, RECOVERY_MS),
    });
    for (const fault of rounds(faults, this.#options)) await this.#round(fault, writer);
    for (const history of this.histories) await this.verify(history);
    await writer.stop();
  }

  async #round({ name, inject, isTimed }: PairFault, writer: SteadyWriter): Promise<void> {
    const history = await this.newHistory();
    const clients = new Clients({
      ...{ history, count: 2, seed: this.#options.seed + 100 * this.histories.length, applications: new Map() },
      addresses: () => this.servers,
      trace: line => this.note(line),
      counted: () => {},
    });
    clients.ended.catch(this.violated);
    await writer.more(20);
    const { address } = (await this.#protected()).leader!;
    const [leader, follower] = this.members[0]!.address === address ? this.members : this.members.toReversed();
    this.note(`${name}; the leader is ${leader!.name}`);
    this.count(name);
    writer.longestGapMs = 0;
    await inject(leader!, follower!);
    const { longestGapMs } = writer;
    if (isTimed) this.#pausesMs.set(name, [...(this.#pausesMs.get(name) ?? []), longestGapMs]);
    const overMs = performance.now();
    this.note('the fault is over');
    await this.#protected();
    const recoverySeconds = ((performance.now() - overMs) / 1000).toFixed(1);
    await writer.more(10);
    await clients.stop();
    await this.verify(history);
    this.count('acknowledged writes', history.acknowledged);
    this.count('linearizable reads', history.reads);
    this.#options.report(
      `${name}: longest pause ${Math.round(writer.longestGapMs)} ms, protected after ${recoverySeconds} s`,
    );
  }

  #protected(): Promise<ClusterStatus> {
    return statusShowing(
      this.servers,
      'a protected pair',
      ({ isHealthy, witness, members }) => isHealthy && witness?.state === 'protected' && members.length === 2,
      RECOVERY_MS,
    );
  }
}
