/** What a leader logs about its followers. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Logger } from '../../base/host/types.ts';
import type { Raft } from '../raft/index.ts';
import { FollowerMonitor } from './followers.ts';

const TICK_MS = 500;
const LIMIT_MS = 3000;

class World {
  readonly lines: string[] = [];
  nowMs = 0;
  lastIndex = 10;
  readonly disk = { state: 'healthy' as const, latencyMs: 1 };
  readonly member = { peer: { id: 2n, address: 'b:1' }, match: 10, lastReplyMs: 0, disk: { ...this.disk } };
  progress = new Map([[2n, this.member]]) as object as Raft['progress'];
  readonly followers: FollowerMonitor;

  constructor() {
    const keep = (_fields: object, message: string): void => void this.lines.push(`${this.nowMs / 1000} s: ${message}`);
    const logger: Logger = { debug() {}, info: keep, warn: keep, error: keep, fatal: keep };
    this.followers = new FollowerMonitor(logger, LIMIT_MS);
  }

  /** Advances time. `isHeard`: the member responds. `isFollowing`: it accepts new entries, which arrive one per tick. */
  run(seconds: number, { isHeard = true, isFollowing = true } = {}): void {
    for (let ms = 0; ms < seconds * 1000; ms += TICK_MS) {
      this.nowMs += TICK_MS;
      this.lastIndex++;
      if (isHeard) this.member.lastReplyMs = this.nowMs;
      if (isHeard && isFollowing) this.member.match = this.lastIndex;
      this.followers.sample(
        { progress: this.progress, disk: this.disk, log: { lastIndex: this.lastIndex } },
        this.nowMs,
      );
    }
  }

  lagMs(): number {
    return this.followers.lagMs(this.progress!.get(2n)!, this.nowMs);
  }
}

test('logs one line each time a member goes down, recovers or falls behind', () => {
  const world = new World();
  world.run(60);
  world.run(60, { isHeard: false });
  world.run(60, { isFollowing: false });
  world.run(60);
  world.run(60, { isFollowing: false });
  assert.deepEqual(world.lines, [
    '68 s: a member is gone',
    '125.5 s: a member is back, and catches up',
    '185.5 s: a member has caught up',
    '248.5 s: a member is behind',
  ]);
});

test('a flapping member is not logged on every change', () => {
  const world = new World();
  for (let round = 0; round < 20; round++) {
    world.run(7, { isHeard: false });
    world.run(4);
  }
  assert.deepEqual(world.lines, []);
});

test('time lag is the age of the oldest entry that a member is missing, even after days', () => {
  const world = new World();
  world.run(10);
  assert.equal(world.lagMs(), 0);
  world.run(20, { isHeard: false });
  assert.equal(world.lagMs(), 19_500);
  const days = 200_000;
  world.run(days, { isHeard: false });
  const expected = (days + 20) * 1000;
  assert.ok(Math.abs(world.lagMs() - expected) < expected / 50, `${world.lagMs()} ms`);
});

test('follower monitoring starts afresh each time a node becomes the leader', () => {
  const world = new World();
  world.run(60, { isHeard: false });
  const { progress } = world;
  world.progress = undefined;
  world.run(1, { isHeard: false });
  world.progress = progress;
  world.run(10, { isHeard: false });
  assert.deepEqual(world.lines, ['8 s: a member is gone', '66.5 s: a member is gone']);
});

test("a disk counts as impaired after 20 s of being slow and ten times as slow as the leader's", () => {
  const world = new World();
  const stateAfter = (seconds: number, leaderMs: number, memberMs: number): string => {
    [world.disk.latencyMs, world.member.disk.latencyMs] = [leaderMs, memberMs];
    world.run(seconds);
    return world.followers.diskStateOf(world.progress!.get(2n)!, world.nowMs);
  };
  assert.equal(stateAfter(60, 1, 99), 'healthy');
  assert.equal(stateAfter(60, 51, 500), 'healthy');
  assert.equal(stateAfter(19, 50, 500), 'healthy');
  assert.equal(stateAfter(2, 50, 500), 'impaired');
  assert.equal(stateAfter(600, 1, 500), 'impaired');
  assert.equal(stateAfter(6, 1, 1), 'healthy');
  assert.equal(stateAfter(20, 1, 1), 'healthy');
  assert.equal(stateAfter(19, 1, 500), 'healthy');
  // One fast write does not restart the period, nor end it.
  assert.equal(stateAfter(1, 1, 1), 'healthy');
  assert.equal(stateAfter(10, 1, 500), 'impaired');
  assert.equal(stateAfter(1, 1, 1), 'impaired');
  // A late tick does not complete the period.
  assert.equal(stateAfter(30, 1, 1), 'healthy');
  world.nowMs += 25_000;
  assert.equal(stateAfter(1, 1, 500), 'healthy');
});
