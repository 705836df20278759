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
  mkdirSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { closestOf, numberOption, UsageError } from '../src/cli/usage.ts';
import { measureEmbedded, type Computing } from './bench/embedded.ts';
import { measureFailover } from './bench/failover.ts';
import type { LoadResult } from './bench/load.ts';
import { measureBesideLong } from './bench/long-statements.ts';
import { median, medianResult } from './bench/medians.ts';
import { measurePeers } from './bench/peers.ts';
import { chart, markdownReport, textReport, type CaseResult, type Report } from './bench/report.ts';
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
import { measureSync } from './bench/sync.ts';
import type { WorkloadName } from './bench/workloads.ts';
import { orUsage, scriptArguments } from './options.ts';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const LOAD = fileURLToPath(new URL('bench/load.js', import.meta.url));
const CLIENT_LOAD = fileURLToPath(new URL('bench/client-load.js', import.meta.url));
const CALLERS = 16;
const DOCUMENT = path.join(ROOT, 'docs/reference/performance.md');

/** The C node refuses concurrent writers, so its best is what one of them gets. */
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

  --rounds N         rounds, of which the median counts (default 5)
  --seconds N        how long each workload runs in each round, such as 2 or 0.5 (default 2)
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
  --update           write the table into docs/reference/performance.md too`;

const TEXT = { type: 'string' } as const;
const FLAG = { type: 'boolean', default: false } as const;
const { values } = scriptArguments(
  { rounds: TEXT, seconds: TEXT, only: TEXT, 'no-peer': FLAG, dqbench: TEXT, update: FLAG },
  USAGE,
);
const rounds = orUsage(USAGE, () => numberOption('rounds', values.rounds, [1, 1000])) ?? 5;
const seconds = orUsage(USAGE, secondsOption);
const only = orUsage(USAGE, onlyOption);

function secondsOption(): number {
  const value = Number(values.seconds ?? '2');
  if (value > 0 && value <= 3600) return value;
  throw new UsageError(`--seconds must be a number above 0, up to 3600, not "${values.seconds}"`);
}

const run = promisify(execFile);

function onlyOption(): readonly string[] {
  const names = values.only?.split(',') ?? WORKLOADS;
  const unknown = names.find(name => !WORKLOADS.includes(name));
  if (unknown === undefined) return names;
  throw new UsageError(`--only: there is no workload "${unknown}"${closestOf(unknown, WORKLOADS)}`);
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
    const { stdout } = await run(process.execPath, [LOAD, ...options], { env });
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

function updateDocument(report: Report): void {
  const [begin, end] = ['<!-- npm run bench -->', '<!-- end -->'];
  const text = readFileSync(DOCUMENT, 'utf8');
  const from = text.indexOf(begin);
  const to = text.indexOf(end);
  if (from === -1 || to === -1) throw new Error(`${DOCUMENT} has no place for the table: ${begin} ... ${end}`);
  writeFileSync(DOCUMENT, `${text.slice(0, from + begin.length)}\n\n${markdownReport(report)}\n\n${text.slice(to)}`);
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
  const peers = only.includes(PEERS) ? await measurePeers(newFolder(base, PEERS), rounds, seconds, hasPeer) : [];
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
  const sync = only.includes(SYNC) ? await measureSync(newFolder(base, SYNC), rounds, seconds) : [];
  const report: Report = {
    date: new Date().toISOString().slice(0, 10),
    command: `npm run bench -- ${process.argv
      .slice(2)
      .filter(argument => argument !== '--update')
      .map(argument => (argument === values.dqbench ? path.basename(argument) : argument))
      .join(' ')}`.replace(/ -- $/, ''),
    machine: `${os.cpus().length} x ${os.cpus()[0]?.model.trim() ?? 'CPU'}, ${os.platform()}, Node ${process.versions.node}`,
    rounds,
    seconds,
    fsyncUs: fsyncUs(base),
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
  if (values.update) {
    updateDocument(report);
    writeFileSync(path.join(ROOT, 'docs/performance.svg'), chart(report));
  }
  const failed = [...cases, ...encrypted, ...clusterCases, ...leases].filter(
    ({ ours: { errorRate } }) => errorRate > 0,
  );
  for (const {
    workload,
    connections,
    ours: { firstError },
  } of failed) {
    console.error(`errors in ${workload}, ${connections}: ${firstError}`);
    process.exitCode = 1;
  }
} finally {
  for (const server of servers) await stop(server);
  rmSync(base, { recursive: true, force: true });
}
