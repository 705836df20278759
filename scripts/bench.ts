/**
 * Measures our node and, where they are installed, Debian's C node and PostgreSQL, in alternating rounds on this
 * machine.
 *
 * `npm run bench -- --help` tells the options.
 */

import { execFile, execFileSync } from 'node:child_process';
import {
  chmodSync,
  closeSync,
  constants,
  existsSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  rmSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { closestOf, numberOption, UsageError } from '../src/cli/usage.ts';
import { ROOT } from './bench/cluster.ts';
import { updateDocument } from './bench/document.ts';
import { measureEmbedded, type Computing } from './bench/embedded.ts';
import { measureFailover } from './bench/failover.ts';
import { interferenceBetween, sampleMachine } from './bench/interference.ts';
import type { LoadResult } from './bench/load.ts';
import { measureBesideLong } from './bench/long-statements.ts';
import { median, medianResult } from './bench/medians.ts';
import { measurePeers, PEER_SIDES, PEER_WORKLOADS } from './bench/peers.ts';
import { MAX_CALLERS, type Plan } from './bench/plan.ts';
import { chart, hasCases, textReport, warningsOf, type CaseResult, type Report } from './bench/report.ts';
import {
  hasProgram,
  memoryMib,
  newFolder,
  startEncrypted,
  startOurCluster,
  startOurs,
  startPeer,
  startPeerCluster,
  stop,
  type Server,
} from './bench/servers.ts';
import { measureSync, SYNC_SIDES, SYNC_WORKLOADS } from './bench/sync.ts';
import type { WorkloadName } from './bench/workloads.ts';
import { orUsage, scriptArguments, secondsOption } from './options.ts';

const LOAD = fileURLToPath(new URL('bench/load.js', import.meta.url));
const CLIENT_LOAD = fileURLToPath(new URL('bench/client-load.js', import.meta.url));
const CALLERS = 16;
const DOCUMENT = path.join(ROOT, 'docs/reference/performance.md');

/** The C node rejects concurrent writers, so it gets one writer, or one write at a time in `mix`. */
const CASES: readonly (readonly [workload: WorkloadName, connections: number, peerConnections: number])[] = [
  ['write', 1, 1],
  ['write', 16, 1],
  ['write', 64, 1],
  ['small', 1, 1],
  ['small', 16, 1],
  ['small', 64, 1],
  ['read', 1, 1],
  ['read', 16, 16],
  ['scan', 1, 1],
  ['scan', 4, 4],
  ['mix', 16, 16],
  ['transaction', 1, 1],
  ['transaction', 16, 1],
];
/** With three nodes each. */
const CLUSTER_CASES: typeof CASES = [
  ['write', 1, 1],
  ['write', 16, 1],
  ['write', 64, 1],
  ['read', 1, 1],
  ['read', 16, 16],
];
/** With three nodes of ours that run with `--leases`. */
const LEASE_CASES: typeof CASES = CLUSTER_CASES.filter(([workload]) => workload === 'read');
/** One node over TLS, beside one in plain text. */
const TLS_CASES: typeof CASES = [
  ['write', 1, 1],
  ['write', 16, 16],
  ['read', 1, 1],
  ['read', 16, 16],
];
const CLUSTER = 'cluster';
const TLS = 'tls';
const PEERS = 'peers';
const FAILOVER = 'failover';
const EMBEDDED = 'embedded';
const LONG = 'long';
const SYNC = 'sync';
const FAILOVER_TRIALS = 20;
/**
 * New servers get so much of their workloads, in equal parts, before a round is measured: programs that compile as they
 * run need it.
 */
const WARM_UP_SECONDS = 10;
const WORKLOADS: readonly string[] = [
  ...new Set<string>(CASES.map(([workload]) => workload)),
  TLS,
  CLUSTER,
  PEERS,
  FAILOVER,
  EMBEDDED,
  LONG,
  SYNC,
];
const DQBENCH_KNOWS: readonly WorkloadName[] = ['write', 'small', 'read', 'scan'];

const USAGE = `npm run bench -- [options]

Measures this node and, where they are installed, Debian's C node and PostgreSQL, in alternating rounds on this machine.
Prints a table and writes bench-results/bench.json and bench.svg.

  --rounds N         rounds, of which the median counts (default 5; ${PEERS} and ${SYNC}: 9)
  --seconds N        how long each workload runs in each round, such as 2 or 0.5 (default 2; ${PEERS}: 0.25; ${SYNC}: 0.1)
  --only NAME,...    workloads: ${WORKLOADS.join(', ')}; read measures the client of this package
                     too, and reads beside 16 writers; ${TLS} runs write and
                     read over TLS and in plain text; ${CLUSTER} run write and read on clusters
                     of three, and read with --leases; ${PEERS} compares applications
                     on PostgreSQL with two synchronous standbys, on
                     C nodes and on ours; ${EMBEDDED} runs mix
                     while the program that embeds the leader computes; ${LONG} runs
                     read and small beside statements that take seconds;
                     ${SYNC} measures the synchronous driver, beside better-sqlite3
                     and node:sqlite where these can be loaded (see NODE_PATH)
  --no-peer          without C nodes
  --dqbench FILE.c   a load generator to compile with gcc and to use for ${DQBENCH_KNOWS.join(', ')}
  --update           also write the tables into docs/reference/performance.md, unless the machine was busy

For ${PEERS} and ${SYNC}:

  --baseline DIR     also measure the build in DIR, a checkout of this package after npm run build
  --sides NAME,...   what to compare with this build (default all); twin is the same build again, and shows the noise
                     ${PEERS}: ${PEER_SIDES.join(', ')}
                     ${SYNC}: ${SYNC_SIDES.join(', ')}
  --workloads NAME,...  (default all)
                     ${PEERS}: ${PEER_WORKLOADS.join(', ')}
                     ${SYNC}: ${Object.keys(SYNC_WORKLOADS).join(', ')}
  --callers N,...    concurrent callers in ${PEERS}, up to ${MAX_CALLERS} (default 1,16,64)
  --warm-up N        calls before the first round (default 10000)

A quick comparison with another build:

  npm run bench -- --only ${PEERS} --baseline DIR --sides baseline --workloads insert --callers 16 --warm-up 3000`;

const TEXT = { type: 'string' } as const;
const FLAG = { type: 'boolean', default: false } as const;
const { values } = scriptArguments(
  {
    ...{ rounds: TEXT, seconds: TEXT, only: TEXT, 'no-peer': FLAG, dqbench: TEXT, update: FLAG },
    ...{ baseline: TEXT, sides: TEXT, workloads: TEXT, callers: TEXT, 'warm-up': TEXT },
  },
  USAGE,
);
const givenRounds = orUsage(USAGE, () => numberOption('rounds', values.rounds, [1, 1000]));
const rounds = givenRounds ?? 5;
const seconds = orUsage(USAGE, () => secondsOption(values.seconds, 2));
const only = orUsage(USAGE, () => namesOption('only', WORKLOADS)) ?? WORKLOADS;
const plans = orUsage(USAGE, planOptions);

const run = promisify(execFile);

function namesOption(option: 'only' | 'sides' | 'workloads', known: readonly string[]): string[] | undefined {
  const names = values[option]?.split(',');
  const unknown = names?.find(name => !known.includes(name));
  if (unknown === undefined) return names;
  const kind = option === 'sides' ? 'side' : 'workload';
  throw new UsageError(`--${option}: unknown ${kind} "${unknown}"${closestOf(unknown, known)}`);
}

function planOptions(): { readonly peers: Plan | undefined; readonly sync: Plan | undefined } {
  const given = (['sides', 'workloads', 'callers', 'warm-up', 'baseline'] as const).find(name => name in values);
  if (given !== undefined && !only.includes(PEERS) && !only.includes(SYNC)) {
    throw new UsageError(`--${given} applies only to ${PEERS} and ${SYNC}: add one of them to --only`);
  }
  if (given !== undefined && given !== 'baseline' && values.update) {
    throw new UsageError(`--update publishes only complete runs: remove --${given}`);
  }
  const baseline = values.baseline === undefined ? undefined : path.resolve(values.baseline);
  if (baseline !== undefined && !existsSync(path.join(baseline, 'dist/src/cli/main.js'))) {
    throw new UsageError(`--baseline: ${baseline} has no dist/src/cli/main.js: run npm run build there`);
  }
  if (baseline === undefined && values.sides?.split(',').includes('baseline') === true) {
    throw new UsageError('--sides baseline requires --baseline DIR');
  }
  const plan = (sides: readonly string[], workloads: readonly string[], turnSeconds: number): Plan => ({
    rounds: givenRounds ?? 9,
    seconds: secondsOption(values.seconds, turnSeconds),
    warmUpCalls: numberOption('warm-up', values['warm-up'], [0, 1_000_000]) ?? 10_000,
    callers: (values.callers ?? '1,16,64').split(',').map(text => numberOption('callers', text, [1, MAX_CALLERS])!),
    sides: namesOption('sides', sides),
    workloads: namesOption('workloads', workloads),
    baseline,
  });
  return {
    peers: only.includes(PEERS) ? plan(PEER_SIDES, PEER_WORKLOADS, 0.25) : undefined,
    sync: only.includes(SYNC) ? plan(SYNC_SIDES, Object.keys(SYNC_WORKLOADS), 0.1) : undefined,
  };
}

/** What gcc has to say about the file it says itself. */
function compiled(file: string, folder: string): string {
  const program = path.join(folder, 'dqbench');
  try {
    execFileSync('gcc', ['-O2', '-o', program, file], { stdio: 'inherit' });
  } catch (error) {
    rmSync(folder, { recursive: true, force: true });
    const isMissing = (error as NodeJS.ErrnoException).code === 'ENOENT';
    console.error(`--dqbench ${file}: ${isMissing ? 'gcc is not installed' : 'it was not compiled'}`);
    process.exit(1);
  }
  return program;
}

async function load(
  server: Server,
  workload: WorkloadName,
  connections: number,
  dqbench: string | undefined,
  forSeconds: number = seconds,
): Promise<LoadResult> {
  const options = [server.address, workload, String(connections), String(forSeconds)];
  const { secret } = server;
  if (dqbench === undefined || secret !== undefined || !DQBENCH_KNOWS.includes(workload)) {
    const env = secret === undefined ? process.env : { ...process.env, DQLITE_SECRET: secret };
    const { stdout } = await run(
      process.execPath,
      [LOAD, ...options, ...(server.hasOneWriter === true ? ['one-writer'] : [])],
      { env },
    );
    return JSON.parse(stdout) as LoadResult;
  }
  const { stdout } = await run(dqbench, options);
  const field = (name: string): number => Number(new RegExp(`${name}=([0-9.]+)`).exec(stdout)?.[1] ?? NaN);
  const firstError = /p99us=\S+ (.*)/.exec(stdout)?.[1] ?? '';
  return {
    rate: field('ok/s'),
    errorRate: field('err/s'),
    p50: field('p50us'),
    p99: field('p99us'),
    p999: NaN,
    firstError,
  };
}

/** Median time of a durable write of one page, in microseconds. */
function fsyncUs(folder: string): number {
  const flags = constants.O_CREAT | constants.O_WRONLY | (constants.O_DSYNC ?? 0);
  const file = openSync(path.join(folder, 'fsync'), flags);
  const page = new Uint8Array(4096);
  const times: number[] = [];
  for (let i = 0; i < 500; i++) {
    const startMs = performance.now();
    writeSync(file, page, 0, page.length, i * page.length);
    times.push((performance.now() - startMs) * 1000);
  }
  closeSync(file);
  return Math.round(median(times));
}

/** The last case of each workload. */
function lastOfEach(cases: typeof CASES): typeof CASES {
  return [...new Map(cases.map(entry => [entry[0], entry])).values()];
}

/** Runs each case on both sides, round by round, with new servers in each. */
async function measureCases(
  cases: typeof CASES,
  kind: string,
  start: (folder: string) => Promise<Server>,
  startOther: ((folder: string) => Promise<Server>) | undefined,
  eachRound: (ours: Server, peer: Server | undefined) => Promise<void>,
): Promise<CaseResult[]> {
  if (cases.length === 0) return [];
  const found = cases.map(() => ({ ours: [] as LoadResult[], peer: [] as LoadResult[] }));
  for (let round = 0; round < rounds; round++) {
    // New ones in each round: the faster side would otherwise work on an ever larger database.
    const ours = await start(newFolder(base, `ours-${kind}-${round}`));
    servers.push(ours);
    const peer = await startOther?.(newFolder(base, `peer-${kind}-${round}`));
    if (peer !== undefined) servers.push(peer);
    const last = lastOfEach(cases);
    const part = WARM_UP_SECONDS / last.length;
    for (const [workload, connections, peerConnections] of last) {
      console.error(`round ${round + 1}/${rounds}: ${kind} ${workload}, warming up`);
      await load(ours, workload, connections, dqbench, part);
      if (peer !== undefined) await load(peer, workload, peerConnections, dqbench, part);
    }
    for (const [index, [workload, connections, peerConnections]] of cases.entries()) {
      console.error(`round ${round + 1}/${rounds}: ${kind} ${workload}, ${connections}`);
      found[index]!.ours.push(await load(ours, workload, connections, dqbench));
      if (peer !== undefined) found[index]!.peer.push(await load(peer, workload, peerConnections, dqbench));
    }
    await eachRound(ours, peer);
    for (const server of servers.splice(0)) await stop(server);
  }
  return cases.map(([workload, connections, peerConnections], index): CaseResult => ({
    ...{ workload, connections, peerConnections, ours: medianResult(found[index]!.ours) },
    peer: startOther === undefined ? undefined : medianResult(found[index]!.peer),
  }));
}

const base = mkdtempSync(path.join(os.tmpdir(), 'dqlite-bench-'));
// PostgreSQL works in a folder below as another user.
chmodSync(base, 0o711);
const servers: Server[] = [];
const dqbench = values.dqbench === undefined ? undefined : compiled(values.dqbench, base);
const machineBefore = sampleMachine();
try {
  const hasPeer = !values['no-peer'] && hasProgram('dqlite-demo');
  if (values['no-peer']) console.error('without a C node, as asked');
  else if (!hasPeer) {
    console.error(
      'dqlite-demo is not installed (Debian: apt-get install go-dqlite libdqlite0): measuring our node alone',
    );
  }

  const measuresReads = only.includes('read');
  const client = { ours: [] as LoadResult[], raw: [] as LoadResult[] };
  const beside = { alone: [] as LoadResult[], beside: [] as LoadResult[] };
  const chosen = CASES.filter(([workload]) => only.includes(workload));
  const cases = await measureCases(chosen, 'node', startOurs, hasPeer ? startPeer : undefined, async ours => {
    if (!measuresReads) return;
    console.error(`client, ${CALLERS}; reads beside writers`);
    client.raw.push(await load(ours, 'read', CALLERS, dqbench));
    const { stdout } = await run(process.execPath, [CLIENT_LOAD, ours.address, String(CALLERS), String(seconds)]);
    client.ours.push(JSON.parse(stdout) as LoadResult);
    beside.alone.push(await load(ours, 'read', CALLERS, dqbench));
    const both = [load(ours, 'read', CALLERS, dqbench), load(ours, 'write', CALLERS, dqbench)];
    beside.beside.push((await Promise.all(both))[0]!);
  });
  const encrypted = await measureCases(
    only.includes(TLS) ? TLS_CASES : [],
    TLS,
    startEncrypted,
    startOurs,
    async () => {},
  );
  const memory = { ours: [] as number[], peer: [] as number[] };
  const clusterCases = await measureCases(
    only.includes(CLUSTER) ? CLUSTER_CASES : [],
    CLUSTER,
    folder => startOurCluster(folder, []),
    hasPeer ? startPeerCluster : undefined,
    async (ours, peer) => {
      memory.ours = memoryMib(ours);
      if (peer !== undefined) memory.peer = memoryMib(peer);
    },
  );
  const leases = await measureCases(
    only.includes(CLUSTER) ? LEASE_CASES : [],
    `${CLUSTER} with leases`,
    folder => startOurCluster(folder, ['--leases']),
    undefined,
    async () => {},
  );
  const peers = plans.peers && {
    plan: plans.peers,
    cases: await measurePeers(newFolder(base, PEERS), plans.peers, hasPeer),
  };
  let failover: Report['failover'];
  if (only.includes(FAILOVER)) {
    console.error(`failover, ${FAILOVER_TRIALS} trials`);
    failover = await measureFailover(newFolder(base, FAILOVER), FAILOVER_TRIALS);
  }
  let embedded: Report['embedded'];
  if (only.includes(EMBEDDED)) {
    console.error(`embedded, ${rounds} rounds`);
    const measured = await measureEmbedded(newFolder(base, EMBEDDED), rounds, (address, forSeconds) =>
      load({ address, children: [] }, 'mix', CALLERS, undefined, forSeconds),
    );
    const names = Object.keys(measured.results) as Computing[];
    const lines = names.map(name => [name, medianResult(measured.results[name])] as const);
    embedded = { lines, elections: measured.elections };
  }
  let long: Report['long'];
  if (only.includes(LONG)) {
    long = await measureBesideLong(newFolder(base, LONG), rounds, (address, workload) =>
      load({ address, children: [] }, workload, 1, undefined),
    );
  }
  const sync = plans.sync && { plan: plans.sync, cases: await measureSync(newFolder(base, SYNC), plans.sync) };
  const report: Report = {
    date: new Date().toISOString().slice(0, 10),
    command: `npm run bench -- ${process.argv
      .slice(2)
      .filter(argument => argument !== '--update')
      .map(argument => ([values.dqbench, values.baseline].includes(argument) ? path.basename(argument) : argument))
      .join(' ')}`.replace(/ -- $/, ''),
    machine: `${os.cpus().length} x ${os.cpus()[0]?.model.trim() ?? 'CPU'}, ${os.platform()}, Node ${process.versions.node}`,
    rounds,
    seconds,
    fsyncUs: fsyncUs(base),
    interference: machineBefore && interferenceBetween(machineBefore, sampleMachine()!),
    client: measuresReads ? { ours: medianResult(client.ours), raw: medianResult(client.raw) } : undefined,
    reads: measuresReads ? { alone: medianResult(beside.alone), beside: medianResult(beside.beside) } : undefined,
    cases,
    encrypted,
    cluster: clusterCases.length > 0 ? { cases: clusterCases, leases, memory } : undefined,
    peers,
    failover,
    embedded,
    long,
    sync,
  };
  console.log(textReport(report));
  const folder = path.join(ROOT, 'bench-results');
  mkdirSync(folder, { recursive: true });
  writeFileSync(path.join(folder, 'bench.json'), `${JSON.stringify(report, undefined, 2)}\n`);
  writeFileSync(path.join(folder, 'bench.svg'), chart(report));
  for (const warning of warningsOf(report)) console.error(`warning: ${warning}`);
  if ([...cases, ...encrypted, ...clusterCases, ...leases].some(({ ours }) => ours.errorRate > 0)) process.exitCode = 1;
  if (failover !== undefined && failover.foundRows < failover.acknowledgedRows) process.exitCode = 1;
  if (values.update) {
    if (!updateDocument(DOCUMENT, report)) {
      console.error('docs/reference/performance.md was not updated: resolve the warnings and run again');
      process.exitCode = 1;
    } else if (hasCases(report)) writeFileSync(path.join(ROOT, 'docs/performance.svg'), chart(report));
  }
} finally {
  for (const server of servers) await stop(server);
  rmSync(base, { recursive: true, force: true });
}
