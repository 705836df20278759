/** The benchmark detects a busy machine, publishes only trustworthy runs, and checks what its databases hold. */

import assert from 'node:assert/strict';
import { copyFileSync, existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { verify } from '../scripts/bench/applications.ts';
import { updateDocument } from '../scripts/bench/document.ts';
import { busyWarning, interferenceBetween, sampleMachine, type MachineSample } from '../scripts/bench/interference.ts';
import type { PeerTurn } from '../scripts/bench/peers.ts';
import { inTurnOrder } from '../scripts/bench/plan.ts';
import { parseProcess, type ProcessTime } from '../scripts/bench/processes.ts';
import type { Report } from '../scripts/bench/report.ts';
import { Child, run } from './support/child.ts';
import { ROOT } from './support/paths.ts';
import { temporaryDirectory, type Scope } from './support/temporary.ts';

const BENCH = path.join(ROOT, 'dist/scripts/bench.js');
const PAGE = path.join(ROOT, 'docs/reference/performance.md');

function sample(atMs: number, stealMs: number, cpuMsByPid: Readonly<Record<number, number>>): MachineSample {
  const others = Object.entries(cpuMsByPid).map(([pid, cpuMs]): ProcessTime => ({
    pid: Number(pid),
    parent: 1,
    name: 'other',
    isKernelThread: false,
    cpuMs,
  }));
  return { atMs, cores: 2, stealMs, others };
}

const BEFORE = sample(0, 5000, { 10: 90_000, 11: 60_000 });

test('CPU time that was used before the run does not make the machine busy', () => {
  assert.equal(busyWarning(interferenceBetween(BEFORE, sample(10_000, 5100, { 10: 90_200, 11: 60_000 }))), undefined);
  // Process 11 has exited, and its parent has inherited its time.
  assert.equal(busyWarning(interferenceBetween(BEFORE, sample(10_000, 5000, { 10: 150_000 }))), undefined);
});

test('warns about other processes, steal time, and systems that report neither', () => {
  const withNewProcess = sample(10_000, 5000, { 10: 90_000, 11: 60_000, 12: 4000 });
  assert.match(busyWarning(interferenceBetween(BEFORE, withNewProcess))!, /used 20\.0%.*other \(pid 12\)/);
  const withSteal = sample(10_000, 7000, { 10: 90_000, 11: 60_000 });
  assert.match(busyWarning(interferenceBetween(BEFORE, withSteal))!, /steal time was 10\.0%/);
  assert.match(busyWarning(undefined)!, /cannot check/);
});

test('parses a process whose name has spaces and parentheses', () => {
  const stat = '42 (a) b (c) S 7 42 42 0 -1 4194304 1 2 3 4 100 20 3 4 20 0 1 0 5';
  assert.deepEqual(parseProcess(stat), { pid: 42, parent: 7, name: 'a) b (c', isKernelThread: false, cpuMs: 1270 });
});

test("the benchmark's descendants do not count as other processes", { skip: !existsSync('/proc/stat') }, t => {
  const child = new Child(t, process.execPath, ['-e', 'process.stdin.resume()']);
  const pids = sampleMachine()!.others.map(({ pid }) => pid);
  assert.deepEqual(
    [process.ppid, process.pid, child.pid].map(pid => pids.includes(pid)),
    [true, false, false],
  );
});

test('each benchmark contender runs in each position of a round equally often', () => {
  const rounds = [0, 1, 2, 3, 4, 5].map(round => inTurnOrder(['a', 'b', 'c'], round).join(''));
  assert.deepEqual(rounds.toSorted(), ['abc', 'acb', 'bac', 'bca', 'cab', 'cba']);
});

const turns = (...rates: number[]): PeerTurn[] =>
  rates.map(rate => ({ calls: 1, rate, p50: 1, p99: 2, cpuUs: { leader: 30, follower: 20, client: 10 } }));

const REPORT: Report = {
  ...{ date: '2030-01-01', command: 'npm run bench -- --only peers', machine: 'a machine', rounds: 5, seconds: 2 },
  ...{ fsyncUs: 200, interference: { others: 0.01, steal: 0, busiest: undefined }, cases: [], encrypted: [] },
  ...{ client: undefined, reads: undefined, cluster: undefined, failover: undefined, embedded: undefined },
  ...{ long: undefined, sync: undefined },
  peers: {
    plan: {
      ...{ rounds: 3, seconds: 0.25, warmUpCalls: 10_000, callers: [16] },
      ...{ sides: undefined, workloads: undefined, baseline: undefined },
    },
    cases: [
      {
        ...{ workload: 'insert', callers: 16 },
        turns: { ours: turns(100, 400, 900), twin: turns(100, 500, 1000), postgres: turns(50, 100, 600) },
      },
    ],
  },
};

function copyOfPage(scope: Scope): string {
  const file = path.join(temporaryDirectory(scope), 'performance.md');
  copyFileSync(PAGE, file);
  return file;
}

test('a results update replaces only the measured section, with its command', t => {
  const file = copyOfPage(t);
  assert.equal(updateDocument(file, REPORT), true);
  const section = /<!-- npm run bench: peers -->[\s\S]*?<!-- end -->/;
  const updated = readFileSync(file, 'utf8');
  assert.equal(updated.replace(section, ''), readFileSync(PAGE, 'utf8').replace(section, ''));
  const [written] = section.exec(updated)!;
  assert.match(written, /`npm run bench -- --only peers`: 2030-01-01.* 3 rounds of 0\.25 s after 10,000 warm-up calls/);
  assert.ok(written.includes('| ours/s | PostgreSQL/s | ours : PostgreSQL | ours : same build |'), written);
  // The ratios are medians of the rounds' ratios, not ratios of the medians.
  assert.ok(written.includes('| INSERT | 16 | 400 | 100 | 2.00 | 0.90 |'), written);
});

test('a comparison with a baseline reports the geometric mean of its rows', t => {
  const file = copyOfPage(t);
  const cases = [200, 800].map(rate => ({
    workload: 'insert' as const,
    callers: 1,
    turns: { ours: turns(rate), baseline: turns(100) },
  }));
  updateDocument(file, { ...REPORT, peers: { ...REPORT.peers!, cases } });
  assert.match(readFileSync(file, 'utf8'), /baseline: 4\.000 \(geometric mean of 2 rows\)/);
});

test('a results update is rejected if the machine was busy, or may have been', t => {
  const file = copyOfPage(t);
  const busy = [{ others: 0.2, steal: 0, busiest: 'make' }, { others: 0, steal: 0.2, busiest: undefined }, undefined];
  for (const interference of busy) assert.equal(updateDocument(file, { ...REPORT, interference }), false);
  assert.equal(readFileSync(file, 'utf8'), readFileSync(PAGE, 'utf8'));
});

test('verification fails if acknowledged writes are missing', async () => {
  const calls = { insert: 5, read: 0, transaction: 0, default: 0, parent: 0 };
  await assert.rejects(verify({ count: async () => 4 }, calls), /returned 4, but the acknowledged calls make 5/);
});

test('rejects invalid selections before it starts anything', async t => {
  for (const [args, message] of [
    ['--only peers --callers 1 --update', '--update publishes only complete runs: remove --callers'],
    ['--only peers --sides postgre', '--sides: unknown side "postgre": did you mean postgres?'],
    ['--only peers --sides baseline', '--sides baseline requires --baseline DIR'],
    ['--only write --warm-up 5', '--warm-up applies only to peers and sync: add one of them to --only'],
  ] as const) {
    const { code, stderr } = await run(t, process.execPath, [BENCH, ...args.split(' ')]);
    assert.deepEqual([code, stderr.split('\n')[0]], [2, message]);
  }
});
