/**
 * The faults of `pair.ts`. They include a store that is down, slow, late, emptied or unmounted, both nodes down, an old
 * copy of a directory, and `recover`. Each one checks whether writes must resume or must stay stopped, and then ends
 * itself.
 */

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ClusterStatus } from '../../src/client/cluster/index.ts';
import type { SeededRandom } from '../../src/base/lib/random.ts';
import { dqliteNode } from '../support/cluster/serve.ts';
import type { SteadyWriter } from '../support/cluster/steady-writer.ts';
import type { Scope } from '../support/temporary.ts';
import type { Lan, Link } from './lan.ts';
import type { Machine } from './machine.ts';
import { Bucket, type Share } from './witness-store.ts';

interface Site {
  readonly scope: Scope;
  readonly lan: Lan;
  readonly store: Bucket | Share;
  readonly writer: SteadyWriter;
  readonly random: SeededRandom;
  readonly report: (line: string) => void;
  /** Waits until the status passes this test. */
  readonly shows: (what: string, isShown: (status: ClusterStatus) => boolean) => Promise<ClusterStatus>;
}

type Inject = (leader: Machine, follower: Machine) => Promise<void>;

export interface PairFault {
  readonly name: string;
  readonly inject: Inject;
  /** Whether the pause of the writes is a failover time. */
  readonly isTimed: boolean;
}

const FAILOVER_MS = 120_000;
/** A node that wrongly continued alone would have done so by then. */
const WAITING_MS = 9000;
const QUIET_MINUTES = 2;

export const between = (a: { name: string }, b: { name: string }): Link[] => [
  { from: a.name, to: b.name },
  { from: b.name, to: a.name },
];

export function pairFaults(site: Site): PairFault[] {
  const { store, random } = site;
  const timed = Object.entries(lossesOfOne(site)).flatMap(([what, inject]): PairFault[] => [
    { name: `leader ${what}`, inject, isTimed: true },
    { name: `follower ${what}`, inject: (leader, follower) => inject(follower, leader), isTimed: true },
  ]);
  const partition: Inject = (a, b) => cut(site, between(a, b));
  const others = { ...outages(site), ...(store instanceof Bucket ? ofBucket(site, store) : ofShare(site, store)) };
  return [
    ...timed,
    { name: 'partition', inject: partition, isTimed: true },
    ...Object.entries(others).map(([name, inject]): PairFault => {
      return { name, inject: (a, b) => (random.chance(0.5) ? inject(a, b) : inject(b, a)), isTimed: false };
    }),
  ];
}

/** One write may have been committed before the fault. */
const writesResume = ({ writer }: Site): Promise<void> => writer.more(3, FAILOVER_MS);

async function writesStayStopped({ writer }: Site): Promise<void> {
  const { length } = writer.acknowledged;
  await sleep(WAITING_MS);
  assert.ok(writer.acknowledged.length <= length + 1, 'a node accepts writes although it must wait');
}

async function continuesAlone(site: Site): Promise<void> {
  await writesResume(site);
  await site.shows('one copy', ({ witness, isHealthy }) => witness?.state === 'oneCopy' && !isHealthy);
}

async function waitsFor(site: Site, { address }: Machine): Promise<void> {
  await writesStayStopped(site);
  await site.shows(`that a node waits for ${address}`, ({ problems }) =>
    problems.some(problem => problem.includes(`waiting for ${address}`)),
  );
}

async function cut(site: Site, links: readonly Link[]): Promise<void> {
  await site.lan.cut(links);
  await continuesAlone(site);
  // Clients still reach the loser, which must serve nothing.
  await sleep(site.random.below(3000));
  await site.lan.mend(links);
}

/** Neither node has time to notice that the other has died. */
async function killBoth(a: Machine, b: Machine): Promise<void> {
  for (const machine of [a, b]) machine.pause();
  await Promise.all([a.kill(), b.kill()]);
}

/** The first machine is the victim. */
function lossesOfOne(site: Site): Record<string, Inject> {
  const { lan } = site;
  return {
    async killed(victim) {
      await victim.kill();
      await continuesAlone(site);
      await victim.start();
    },
    async stopped(victim) {
      await victim.stop();
      await continuesAlone(site);
      await victim.start();
    },
    async 'loses power'(victim) {
      await lan.power(victim.name, false);
      await victim.kill();
      await continuesAlone(site);
      await lan.power(victim.name, true);
      await victim.start();
    },
    async paused(victim) {
      victim.pause();
      await continuesAlone(site);
      victim.resume();
    },
  };
}

// oxlint-disable-next-line max-lines-per-function -- a list: one function for each fault
function outages(site: Site): Record<string, Inject> {
  const { scope, lan, store, random } = site;
  return {
    'one-way partition': (a, b) => cut(site, between(a, b).slice(1)),
    async 'flapping link'(a, b) {
      const links = between(a, b);
      for (let flaps = 0; flaps < 4; flaps++) {
        await lan.cut(links);
        await sleep(random.below(5000));
        await lan.mend(links);
        await sleep(random.below(2000));
      }
    },
    async 'disk lost'(victim) {
      await victim.kill();
      victim.wipe();
      await continuesAlone(site);
      await victim.start();
    },
    async 'both down'(first, second) {
      await killBoth(first, second);
      await first.start();
      await waitsFor(site, second);
      await second.start();
    },
    async 'survivor down, and back first'(victim, survivor) {
      await victim.kill();
      await continuesAlone(site);
      await survivor.kill();
      await survivor.start();
      await continuesAlone(site);
      await victim.start();
    },
    async 'survivor down, and back last'(victim, survivor) {
      await victim.kill();
      await continuesAlone(site);
      await survivor.kill();
      await victim.start();
      await waitsFor(site, survivor);
      await survivor.start();
    },
    async 'old copy of a directory'(victim, other) {
      // The copy has the current configuration, so the store would accept its claim.
      victim.pause();
      victim.backUp();
      victim.resume();
      await site.writer.more(50);
      await killBoth(victim, other);
      victim.restore();
      await victim.start();
      await waitsFor(site, other);
      await other.start();
    },
    async recover(survivor, lost) {
      // A follower's directory has every acknowledged write too.
      await killBoth(survivor, lost);
      lost.wipe();
      const member = `${survivor.id},${survivor.address},voter`;
      const { code, stderr } = await dqliteNode(
        scope,
        'recover',
        '--dir',
        survivor.directory,
        '--member',
        member,
        '--yes',
      );
      assert.equal(code, 0, stderr);
      await survivor.start();
      await writesResume(site);
      await lost.start();
    },
    async 'store emptied'(victim) {
      await store.empty();
      await victim.kill();
      await waitsFor(site, victim);
      await victim.start();
    },
  };
}

function ofBucket(site: Site, bucket: Bucket): Record<string, Inject> {
  const failOver = async (mode: Bucket['mode'], victim: Machine): Promise<void> => {
    bucket.mode = mode;
    await victim.kill();
    await continuesAlone(site);
    bucket.mode = 'up';
    await victim.start();
  };
  return {
    'store slow': victim => failOver('slow', victim),
    'store answers after a timeout': victim => failOver('late', victim),
    async 'store down'(victim) {
      bucket.mode = 'down';
      await site.writer.more(50);
      await victim.kill();
      await waitsFor(site, victim);
      bucket.mode = 'up';
      await continuesAlone(site);
      await victim.start();
    },
    async 'store unreachable for minutes'() {
      bucket.mode = 'down';
      await site.shows('no failover', ({ witness, isHealthy }) => witness?.state === 'noFailover' && !isHealthy);
      await writesResume(site);
      bucket.mode = 'up';
    },
    async 'quiet minutes'() {
      await sleep(WAITING_MS);
      bucket.requests.clear();
      await sleep(QUIET_MINUTES * 60_000);
      const counts = [...bucket.requests.values()];
      site.report(`requests of each machine in ${QUIET_MINUTES} minutes: ${counts.join(', ')}`);
      assert.ok(Math.max(...counts) <= 2 * QUIET_MINUTES);
    },
  };
}

function ofShare(site: Site, share: Share): Record<string, Inject> {
  return {
    async 'share unmounted on the survivor'(survivor, victim) {
      const mount = share.unmount(survivor.pid);
      await victim.kill();
      await waitsFor(site, victim);
      mount();
      await continuesAlone(site);
      await victim.start();
    },
    async 'share unmounted on one side of a partition'(a, b) {
      const mount = share.unmount(a.pid);
      await cut(site, between(a, b));
      mount();
    },
  };
}
