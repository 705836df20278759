/** The benchmark detects a busy machine, publishes only trustworthy runs, and checks what its databases hold. */

import assert from 'node:assert/strict';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { verify } from '../scripts/bench/applications.ts';
import type { Database } from '../scripts/bench/database.ts';
import { imageNodeMajor, publish, sectionsOf } from '../scripts/bench/document.ts';
import { busyWarning, interferenceBetween, sampleMachine, type MachineSample } from '../scripts/bench/interference.ts';
import { checkInvariants } from '../scripts/bench/mixes/mix.ts';
import { MixRunner } from '../scripts/bench/mixes/runner.ts';
import { issueOf, ISSUES, range } from '../scripts/bench/orm/data.ts';
import { PROGRAMS, type Repository } from '../scripts/bench/orm/programs.ts';
import { peerTables, type PeerCase, type PeerTurn } from '../scripts/bench/peers.ts';
import { DEFAULT_PLAN, inTurnOrder } from '../scripts/bench/plan.ts';
import { parseProcess, type ProcessTime } from '../scripts/bench/processes.ts';
import { judge } from '../scripts/bench/release.ts';
import { addSwitch } from '../scripts/bench/statistics.ts';
import type { Result } from '../scripts/bench/tables.ts';
import { Child, run } from './support/child.ts';
import { ROOT } from './support/paths.ts';
import { temporaryDirectory, type Scope } from './support/temporary.ts';

const BENCH = path.join(ROOT, 'dist/scripts/bench.js');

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

test('CPU time used before a benchmark run does not mark the machine as busy', () => {
  assert.equal(busyWarning(interferenceBetween(BEFORE, sample(10_000, 5100, { 10: 90_200, 11: 60_000 }))), undefined);
  // Process 11 has exited, and its parent has inherited its time.
  assert.equal(busyWarning(interferenceBetween(BEFORE, sample(10_000, 5000, { 10: 150_000 }))), undefined);
});

test('the idle check warns about other processes, about steal time, and if the system reports neither', () => {
  const withNewProcess = sample(10_000, 5000, { 10: 90_000, 11: 60_000, 12: 4000 });
  assert.match(busyWarning(interferenceBetween(BEFORE, withNewProcess))!, /used 20\.0%.*other \(pid 12\)/);
  const withSteal = sample(10_000, 7000, { 10: 90_000, 11: 60_000 });
  assert.match(busyWarning(interferenceBetween(BEFORE, withSteal))!, /steal time was 10\.0%/);
  assert.match(busyWarning(undefined)!, /cannot check/);
});

test('the idle check parses a process name that contains spaces and parentheses', () => {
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

const PLAN = { ...DEFAULT_PLAN, rounds: 3, seconds: 0.25, 'warm-up': 10_000 };
const MACHINE = { identity: 'Version 1.', disk: 'A fast disk.' };
const IDLE = { others: 0.01, steal: 0, busiest: undefined };
const INSERTS = [1, 16, 64].map((callers): PeerCase => ({
  workload: 'insert',
  callers,
  turns: {
    ours: turns(100, 400, 900).map(turn => ({ ...turn, rate: turn.rate * callers })),
    postgres: turns(50, 100, 600),
  },
}));
const PEERS: Result = { ...peerTables(INSERTS, PLAN), interference: IDLE };

function documents(scope: Scope): { root: string; page: () => string; readme: () => string } {
  const root = temporaryDirectory(scope);
  const page = path.join(root, 'docs/reference/performance.md');
  const readme = path.join(root, 'README.md');
  const marked = (name: string, text: string): string =>
    `Prose.\n\n<!-- bench: ${name} -->\n\n${text}\n\n<!-- end -->\n`;
  mkdirSync(path.dirname(page), { recursive: true });
  writeFileSync(page, marked('machine', 'Version 1. A slow disk.') + marked('peers', 'old') + marked('sync', 'old'));
  writeFileSync(readme, marked('headlines', 'old'));
  return { root, page: () => readFileSync(page, 'utf8'), readme: () => readFileSync(readme, 'utf8') };
}

test("publishing benchmark results replaces only their section of the page and the README's headline results", t => {
  const { root, page, readme } = documents(t);
  const before = page();
  publish(root, 'peers', PEERS, MACHINE);
  const written = sectionsOf(page()).get('peers')!;
  assert.equal(page().replace(written, 'old'), before);
  assert.match(written, /3 rounds of 0\.25 s after 10,000 warm-up calls/);
  // The ratios are medians of the rounds' ratios, not ratios of the medians.
  assert.ok(written.includes('| INSERT | 1 | 400 | 100 | 2.0 (1.5-4.0) |'), written);
  assert.ok(written.includes('| INSERT | 64 | 25,600 | 100 | 130 (96-260) |'), written);
  assert.ok(
    readme().includes(
      '--: |\n| INSERT | PostgreSQL | 6,400 | 100 | 64.00 |\n| INSERT, one caller | PostgreSQL | 400 | 100 | 4.00 |\n\nVersion 1. A slow disk.\n',
    ),
    readme(),
  );
});

test('publishing draws bars in proportion to the results, and none for missing results', t => {
  const { root } = documents(t);
  publish(root, 'peers', PEERS, MACHINE);
  const chart = readFileSync(path.join(root, 'docs/throughput.svg'), 'utf8');
  const widths = [...chart.matchAll(/<rect x=.* width="(\d+)"/g)].map(([, width]) => Number(width));
  assert.deepEqual(widths, [6, 1, 95, 1, 380, 1]);
  assert.match(chart, /Point read: not measured/);
});

test('publishing benchmark results removes tables that were measured on another version or machine', t => {
  const { root, page } = documents(t);
  publish(root, 'peers', PEERS, { ...MACHINE, identity: 'Version 2.' });
  assert.equal(sectionsOf(page()).get('machine'), 'Version 2. A fast disk.');
  assert.equal(sectionsOf(page()).get('sync'), 'Not measured: run `npm run bench -- --only sync`.');
});

test('a partial benchmark run on another version labels its table and keeps the others', t => {
  const { root, page, readme } = documents(t);
  const before = page();
  publish(root, 'peers', PEERS, { ...MACHINE, identity: 'Version 2.' }, { isPartialRun: true });
  const written = sectionsOf(page()).get('peers')!;
  assert.match(written, /\n\nVersion 2\. A fast disk\.$/);
  assert.match(readme(), /\|\n\nVersion 2\. A fast disk\./);
  assert.equal(page().replace(written, 'old'), before);
});

test('benchmark results are published only if the machine was idle and the page has a marker for them', t => {
  const { root, page, readme } = documents(t);
  const before = page() + readme();
  for (const interference of [{ ...IDLE, others: 0.2 }, { ...IDLE, steal: 0.2 }, undefined]) {
    assert.throws(() => publish(root, 'peers', { ...PEERS, interference }, MACHINE), /not published/);
  }
  assert.throws(() => publish(root, 'pair', PEERS, MACHINE), /bench: pair --> is missing/);
  assert.equal(page() + readme(), before);
});

test('a comparison with a baseline reports the geometric mean of its rows', () => {
  const cases = [200, 800].map((rate): PeerCase => ({
    workload: 'insert',
    callers: 1,
    turns: { ours: turns(rate), baseline: turns(100) },
  }));
  assert.match(peerTables(cases, PLAN).tables[0]![0], /baseline: 4\.000 \(geometric mean of 2 rows\)/);
});

test('the release comparison reports only a loss that both twins show beyond their noise', () => {
  const baseline = [100, 200, 100];
  assert.equal(judge([[110, 222, 500], [111, 220, 109], baseline]).isLoss, true);
  assert.equal(judge([[104, 208, 104], [104, 208, 104], baseline]).isLoss, false);
  assert.equal(judge([[130, 260, 130], [110, 220, 110], baseline]).isLoss, false);
  assert.equal(judge([[50, 100, 50], [50, 100, 50], baseline]).isLoss, false);
  assert.throws(() => judge([[NaN], [NaN], [NaN]]), /no CPU time/);
});

test('every method that the statistics benchmark disables exists', t => {
  assert.doesNotThrow(() => addSwitch(temporaryDirectory(t)));
});

test('benchmark verification fails if acknowledged writes are missing', async () => {
  const calls = { insert: 5, read: 0, transaction: 0, default: 0, parent: 0 };
  await assert.rejects(verify({ count: async () => 4 }, calls), /returned 4, but the acknowledged calls make 5/);
});

test('a transaction mix fails on a wrong total or a violated condition', async () => {
  const check = (orders: number, violations: number): Promise<void> => {
    const db = { query: async <Row>() => [{ orders, n: violations } as Row], exec: async () => 0 };
    return checkInvariants('ours', db, { totals: '', conditions: { 'no gaps': '' } }, { orders: 5 });
  };
  await check(5, 0);
  await assert.rejects(check(4, 0), /"orders" is 4, but 5 was acknowledged/);
  await assert.rejects(check(5, 2), /2 rows violate "no gaps"/);
});

test('a paced mix keeps to its schedule, and records the latency of only its timed call', async () => {
  const timedCall = async () => ({ timed: 1 });
  const calls = [
    [1, timedCall],
    [1, async () => ({ other: 1 })],
  ] as const;
  const mix = { load: [], totals: '', conditions: {}, calls, intervalMs: 10, timedCall };
  const { added, latenciesMs } = await new MixRunner(mix, {} as Database).run(4, 0, 0.2);
  assert.equal(latenciesMs.length, added['timed']);
  // The schedule has about 40 of each.
  assert.ok(added['other']! > 0 && added['other']! < 100, `${added['other']} calls`);
});

test('the ORM benchmark accepts the right rows, and fails on a missing row or a wrong value', async () => {
  const check = async (program: string, repository: Partial<Repository>): Promise<void> => {
    const call = PROGRAMS[program]!.newCall();
    call.check(await call.run(repository as Repository));
  };
  await check('page', { listIssues: async (afterId, limit) => range(afterId + 1, limit).map(issueOf) });
  await check('insert', { addIssue: async issue => ({ ...issue, id: ISSUES + 1 }) });
  for (const [program, repository] of [
    ['page', { listIssues: async (afterId, limit) => range(afterId + 1, limit - 1).map(issueOf) }],
    ['lookup', { findIssue: async id => ({ ...issueOf(id), createdAt: new Date(0) }) }],
    ['insert', { addIssue: async issue => ({ ...issue, id: ISSUES + 1, isOpen: !issue.isOpen }) }],
    ['insert', { addIssue: async issue => ({ ...issue, id: ISSUES }) }],
  ] satisfies [string, Partial<Repository>][]) {
    await assert.rejects(check(program, repository), assert.AssertionError);
  }
});

test("results are published on the image's version of Node.js, which the full run also uses", () => {
  assert.match(
    readFileSync(path.join(ROOT, '.ci/run'), 'utf8'),
    new RegExp(`^NODE_VERSION=${imageNodeMajor()}\\.`, 'm'),
  );
});

test('an invalid benchmark selection is rejected before anything starts', async t => {
  for (const [args, message] of [
    ['--only peers --callers 1 --update', '--update publishes only complete runs: remove --callers'],
    ['--only peers --sides postgre', '--sides: unknown side "postgre": did you mean postgres?'],
    ['--only peers --sides baseline', '--sides baseline requires --baseline DIR'],
    ['--only single,failover --warm-up 5', '--warm-up does not apply to single, failover'],
    ['--only peers-node', 'peers-node requires --node PROGRAM'],
    ['--only tls --update', '--update: the page has no table for tls'],
  ] as const) {
    const { code, stderr } = await run(t, process.execPath, [BENCH, ...args.split(' ')]);
    assert.deepEqual([code, stderr.split('\n')[0]], [2, message]);
  }
});
