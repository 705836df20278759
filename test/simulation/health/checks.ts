/**
 * Tests what "healthy" promises (design rules, "Health") by doing it, on copies of the disks. No check reads the state
 * of a running node to reach its verdict.
 *
 * 1. Each node starts from a copy of its disk, cut off from the others, and has its ID and its log.
 * 2. With three voters, one of these machines is destroyed. The others must serve every acknowledged row.
 * 3. A restore with the current secret alone has every row that is older than the reported lag.
 * 4. An earlier restore point still exists, and an automatic restore either refuses or returns this cluster's rows.
 */

import { openArchive, openRestoredState, RestoredSource, type RestoreTarget } from '../../../src/recovery/index.ts';
import type { Client } from '../../../src/client/client.ts';
import type { ClusterStatus } from '../../../src/client/cluster/index.ts';
import { archiveWrappingKeys } from '../../../src/base/host/index.ts';
import { DqliteError, messageOf } from '../../../src/base/lib/errors.ts';
import { simulatedHost } from '../../../src/base/simulation/index.ts';
import { Violation } from '../history.ts';
import { DATABASE, type Site } from './site.ts';

/** The documented bound of the archive's lag in a healthy cluster. */
const MAX_LAG_MS = 60_000;
const ELECTION_MS = 60_000;
/** Longer than an automatic restore of these small databases takes. */
const AUTO_RESTORE_MS = 30_000;

/** A cluster that has just reported that it is healthy. */
export interface Claim {
  readonly site: Site;
  readonly status: ClusterStatus;
  /** The rows that were acknowledged before `status` was requested. */
  readonly rows: readonly number[];
  /** Those of them that are older than the archive's reported lag. */
  readonly archivedRows: readonly number[];
  /** A log index whose commit is older than the maximum lag allowed for a member. */
  readonly settledIndex: number;
}

function checkRows(found: readonly number[], expected: readonly number[], what: string): void {
  const present = new Set(found);
  const missing = expected.filter(row => !present.has(row));
  if (missing.length > 0) throw new Violation(`healthy, but ${what} is missing the rows ${missing.join()}`);
  if (found.some(row => row < 0)) throw new Violation(`healthy, but ${what} has the rows of a clone`);
}

async function attempt<Result>(what: string, work: Promise<Result>): Promise<Result> {
  return work.catch((error: unknown) => {
    if (error instanceof Violation) throw error;
    throw new Violation(`healthy, but ${what} fails: ${messageOf(error)}`, { cause: error });
  });
}

export async function rowsIn(db: Client): Promise<number[]> {
  const verdict = await db.query<{ integrity_check: string }>('PRAGMA integrity_check');
  if (verdict[0]?.integrity_check !== 'ok') throw new Violation(`the database is corrupt: ${JSON.stringify(verdict)}`);
  return (await db.query<{ n: number }>('SELECT n FROM t')).map(({ n }) => n);
}

/** Starts a copy of every disk. With three voters, it then destroys one machine. Returns whether it did. */
export async function checkRestart({ site, status, rows, settledIndex }: Claim): Promise<boolean> {
  const { random, world } = site;
  const copy = site.another('copy', site.options.store.copy(random.uint32()));
  for (const [position, { host }] of site.machines.entries()) {
    const { disk } = host.files.disk.clone();
    copy.machines[position]!.mount(random.chance(0.5) ? disk : disk.afterPowerFailure(random));
    // Each node must start from its own disk, without help.
    for (const other of site.machines) if (other.host !== host) copy.network.block(host.machine, other.name);
  }
  const startAlone = async (position: number): Promise<void> => {
    const machine = copy.machines[position]!;
    const member = status.members.find(({ address }) => address === machine.address)!;
    const node = await attempt(`a restart of ${machine.name}`, machine.start());
    if (node.id !== member.id) throw new Violation(`healthy, but ${machine.name} restarts as another node`);
    const { lastIndex } = node.metrics();
    if (member.role !== 'spare' && lastIndex < settledIndex) {
      throw new Violation(`healthy, but ${machine.name} restarts with ${lastIndex} of ${settledIndex} entries`);
    }
  };
  await Promise.all(copy.machines.map((_, position) => startAlone(position)));
  const losesMachine = status.members.filter(({ role }) => role === 'voter').length >= 3;
  if (losesMachine) random.pick(copy.machines).kill();
  copy.network.heal();
  const what = losesMachine ? 'the cluster without one machine' : 'the restarted cluster';
  const read = world.answered(copy.withClient(rowsIn, ELECTION_MS), `a query of ${what}`, 2 * ELECTION_MS);
  checkRows(await attempt(`a query of ${what}`, read), rows, what);
  copy.destroy();
  return losesMachine;
}

/** The first line of the secret file. */
const currentSecret = ({ secret }: Site): string | undefined => secret?.split('\n')[0];

/** Restores a copy of the archive with the current secret alone. */
async function restoredRows(site: Site, cluster: string | undefined, at: RestoreTarget): Promise<number[]> {
  const seed = site.random.uint32();
  const host = simulatedHost({ seed, scheduler: site.world.scheduler, objects: site.options.store.copy(seed) });
  const secret = currentSecret(site);
  const secrets = secret === undefined ? [] : archiveWrappingKeys(secret, 'the secret');
  const archive = await openArchive({ host, place: { to: 'archive' }, cluster, secrets });
  const { pages } = await openRestoredState(host, archive, at, { directory: 'tmp' });
  try {
    if (!pages.keys.includes(DATABASE)) return [];
    const source = await new RestoredSource(pages, DATABASE).open();
    try {
      const verdict = await source.withFetchRetry(() => source.queryStrings('PRAGMA integrity_check'));
      if (verdict[0]?.[0] !== 'ok') throw new Violation(`the restored database is corrupt: ${verdict.join()}`);
      return (await source.withFetchRetry(() => source.queryStrings('SELECT n FROM t'))).map(([n]) => Number(n));
    } finally {
      source.close();
    }
  } finally {
    pages.close();
  }
}

export async function checkRestore({ site, status, archivedRows }: Claim): Promise<void> {
  const lagMs = status.archive?.lagMs ?? Infinity;
  if (lagMs > MAX_LAG_MS) throw new Violation(`healthy, but the archive is ${lagMs} ms behind`);
  const rows = await attempt('a restore', restoredRows(site, status.cluster, undefined));
  checkRows(rows, archivedRows, `a restore with a lag of ${lagMs} ms`);
}

/** A log index, or a time at which all clocks were right, and the rows that were acknowledged by then. */
export interface RestorePoint {
  readonly at: Date | number;
  readonly rows: readonly number[];
}

/** After a clock error, a time may be rejected as ambiguous. The error must then offer the right restore point. */
function choicesIn(error: unknown): (Date | number)[] {
  if (!(error instanceof DqliteError) || !error.message.includes('is ambiguous')) throw error;
  const entries = /after entries (.+)$/.exec(error.message)?.[1];
  return entries?.split(', ').map(Number) ?? [new Date(/use the restore point (\S+)/.exec(error.hint!)![1]!)];
}

export async function checkHistory({ site, status }: Claim, { at, rows }: RestorePoint): Promise<void> {
  const what = `a restore to ${JSON.stringify(at)}`;
  const results = restoredRows(site, status.cluster, at).then(
    found => [found],
    (error: unknown) => Promise.all(choicesIn(error).map(choice => restoredRows(site, status.cluster, choice))),
  );
  const all = await attempt(what, results);
  checkRows(all.find(found => rows.every(row => found.includes(row))) ?? all[0]!, rows, what);
}

/** Starts empty nodes with `autoRestore` on a copy of the archive. They may refuse. Returns whether they restored. */
export async function checkAutoRestore({ site, archivedRows }: Claim): Promise<boolean> {
  const copy = site.another('replacement', site.options.store.copy(site.random.uint32()), {
    secret: currentSecret(site),
    settings: { ...site.options.settings, archive: { to: 'archive', autoRestore: true } },
  });
  try {
    await Promise.all(copy.machines.map(machine => machine.start()));
    checkRows(await copy.withClient(rowsIn, AUTO_RESTORE_MS), archivedRows, 'an automatic restore');
    return true;
  } catch (error) {
    if (error instanceof DqliteError && (error.code === 'CONFIGURATION' || error.code === 'NO_LEADER')) return false;
    throw error;
  } finally {
    copy.destroy();
  }
}
