/** `dqlite-node demo`: starts three nodes with sample data, opens their console, and kills the leader while a client writes. */

import { spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { rm } from 'node:fs/promises';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { createTemporaryDirectory } from '../base/host/index.ts';
import { connect, DqliteError, type Client } from '../client/index.ts';
import { FailoverWriter } from './demo-failover.ts';
import { flag, integer, optionsHelp, parseOptions } from './options.ts';
import { printText } from './print.ts';
import { waitForStopSignal } from './serve.ts';
import { alignColumns } from './shell/width.ts';

const NODE_COUNT = 3;

const OPTIONS = {
  port: integer(
    1,
    65535 - NODE_COUNT + 1,
  )`port of the first node; the other two use the next two ports (default: 9001)`,
  once: flag`exit after the failover instead of running until Ctrl-C, and do not open a browser`,
};

export const USAGE: string = `dqlite-node demo [--port N] [--once]

Runs three nodes with sample data in a temporary directory, kills the leader during writes, and opens the web console.

${optionsHelp(OPTIONS)}`;

const DEFAULT_PORT = 9001;
const DATABASE = 'demo.db';
const CLI_ENTRY_POINT = fileURLToPath(new URL('../../src/cli/main.js', import.meta.url));
const START_TIMEOUT_MS = 20_000;
const POLL_MS = 50;
/** How long the demo pauses before and after the failover, so that a viewer can see each state in the console. */
const VIEWING_PAUSE_MS = 8000;

const PLANETS: readonly (readonly [name: string, discovered: number | null, radiusKm: number, moons: number])[] = [
  ['Mercury', null, 2439.7, 0],
  ['Venus', null, 6051.8, 0],
  ['Earth', null, 6371.0, 1],
  ['Mars', null, 3389.5, 2],
  ['Jupiter', null, 69911, 97],
  ['Saturn', null, 58232, 274],
  ['Uranus', 1781, 25362, 28],
  ['Neptune', 1846, 24622, 16],
];

const SAMPLE_QUERY = 'SELECT name, radius_km, moons FROM planet ORDER BY radius_km DESC LIMIT 3';

/** A node in its own process. */
class DemoNode {
  readonly number: number;
  readonly address: string;
  readonly #args: readonly string[];
  #child: ChildProcess | undefined = undefined;
  /** The HTTP address. With port 0, the OS picks a port at the first start, and restarts reuse it. */
  #httpAddress: string | undefined;
  #isStopped = false;

  constructor(number: number, address: string, directory: string, join: string | undefined, hasConsole: boolean) {
    this.#httpAddress = hasConsole ? '127.0.0.1:0' : undefined;
    this.number = number;
    this.address = address;
    this.#args = [
      ...['serve', '--id', String(number), '--address', address, '--dir', path.join(directory, `node${number}`)],
      ...['--archive', path.join(directory, 'archive'), '--log-level', 'error'],
      ...(join === undefined ? [] : ['--join', join]),
    ];
  }

  get consoleUrl(): string {
    return `http://${this.#httpAddress}/`;
  }

  /** Resolves when the node accepts connections. */
  async start(): Promise<void> {
    if (this.#isStopped) throw new DqliteError('CLOSED', 'the demo is stopping');
    const args = [...this.#args, ...(this.#httpAddress === undefined ? [] : ['--http', this.#httpAddress])];
    const child = spawn(process.execPath, [CLI_ENTRY_POINT, ...args], { stdio: ['ignore', 'pipe', 'pipe'] });
    this.#child = child;
    let errors = '';
    child.stderr.on('data', (text: Buffer) => (errors += text.toString()));
    let output = '';
    const ready = new Promise<undefined>(resolve => {
      child.stdout.on('data', (text: Buffer) => {
        output += text.toString();
        this.#httpAddress = /^http (\S+)\n/m.exec(output)?.[1] ?? this.#httpAddress;
        if (/^ready .*\n/m.test(output)) resolve(undefined);
      });
    });
    const ended = once(child, 'exit').then(() => {
      const message = errors
        .replace(/^dqlite-node: /, '')
        .replace('choose another address', 'choose other ports with --port N')
        .trim();
      return new DqliteError('IO', message === '' ? `node ${this.number} exited` : message);
    });
    const failure = await Promise.race([ready, ended]);
    if (failure !== undefined) throw failure;
  }

  /** Stops the node permanently. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.kill('SIGTERM');
  }

  async kill(signal: NodeJS.Signals): Promise<void> {
    const child = this.#child;
    this.#child = undefined;
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return;
    const ended = once(child, 'exit');
    child.kill(signal);
    await ended;
  }
}

export async function run(args: string[]): Promise<number> {
  const values = parseOptions(args, OPTIONS);
  const port = values.port ?? DEFAULT_PORT;
  const directory = createTemporaryDirectory('dqlite-demo-');
  const addresses = Array.from({ length: NODE_COUNT }, (_, i) => `127.0.0.1:${port + i}`);
  const isOnce = values.once === true;
  const nodes = addresses.map(
    (address, i) => new DemoNode(i + 1, address, directory, i > 0 ? addresses[0] : undefined, !isOnce),
  );
  const stopped = waitForStopSignal();
  try {
    const ended = runDemo(nodes, directory, isOnce, stopped);
    await Promise.race([ended, stopped]);
  } finally {
    // Stop the leader last, so that no other node has to take over.
    for (const node of nodes.toReversed()) await node.stop();
    await rm(directory, { recursive: true, force: true });
  }
  return 0;
}

/** Starts the nodes, loads sample data and demonstrates a failover. `stopped` resolves when the user ends the demo. */
async function runDemo(
  nodes: readonly DemoNode[],
  directory: string,
  isOnce: boolean,
  stopped: Promise<unknown>,
): Promise<void> {
  const servers = nodes.map(({ address }) => address);
  for (const node of nodes) await node.start();
  const client = await connect({ servers, database: DATABASE });
  // Abort pending requests and background work, so that the process can exit.
  void stopped.then(() => client.close({ timeoutMs: 0 }));
  try {
    await waitForVoters(client, nodes.length);
    printText(`Three nodes are running, each in its own process, with their data in ${directory}:`);
    const leader = await client.cluster.leader();
    for (const { number, address } of nodes) {
      printText(`  node ${number} at ${address}${address === leader.address ? ' (leader)' : ''}`);
    }
    // Use the last node, whose console stays up while node 1, the leader, is down.
    const page = nodes.at(-1)!.consoleUrl;
    if (!isOnce) printText(`\nWatch them in a browser: ${page}`);
    const isWatched = !isOnce && (openInBrowser(page) || process.stdout.isTTY);
    await loadSampleData(client);
    await printQuery(client, SAMPLE_QUERY);
    if (!isOnce) void simulateVisitors(client);
    await demonstrateFailover(client, nodes, isWatched ? VIEWING_PAUSE_MS : 0);
    if (isOnce) return;
    printText(nextStepsText(servers));
    await stopped;
  } finally {
    await client.close();
  }
}

/** Sleeps without keeping the process alive. The child processes of the nodes keep it alive. */
const sleepUnref = (ms: number): Promise<void> => new Promise(resolve => setTimeout(resolve, ms).unref());

async function waitForVoters(client: Client, count: number): Promise<void> {
  const endMs = performance.now() + START_TIMEOUT_MS;
  for (;;) {
    const voters = (await client.cluster.servers()).filter(({ role }) => role === 'voter');
    if (voters.length === count) return;
    if (performance.now() > endMs) throw new DqliteError('TIMEOUT', `${voters.length} of ${count} nodes are voters`);
    await sleepUnref(POLL_MS);
  }
}

/** Kills the leader while a client writes, and prints what the client saw. Pauses for `pauseMs` before and after. */
async function demonstrateFailover(client: Client, nodes: readonly DemoNode[], pauseMs: number): Promise<void> {
  const byAddress = (address: string): DemoNode => nodes.find(node => node.address === address)!;
  const writer = await FailoverWriter.start(client);
  await writer.waitForWrites(200);
  const victim = byAddress((await client.cluster.leader()).address);
  if (pauseMs > 0) printText(`The leader, node ${victim.number}, will be killed in ${pauseMs / 1000}s ...`);
  await sleepUnref(pauseMs);
  printText(`A client is inserting rows continuously. Killing node ${victim.number}, the leader, with SIGKILL ...`);
  const before = writer.acknowledged;
  await victim.kill('SIGKILL');
  await writer.waitForWrites(before + 200);
  const successor = byAddress((await client.cluster.leader()).address);
  printText(
    `Node ${successor.number} is the new leader. Longest pause between acknowledged writes: ${writer.longestGapMs}ms.`,
  );
  await sleepUnref(pauseMs);
  await victim.start();
  printText(`Node ${victim.number} restarted and rejoined as a follower.`);
  await writer.waitForWrites(writer.acknowledged + 100);
  const { acknowledged, unconfirmed, found, lost } = await writer.end();
  printText(
    `Rows acknowledged: ${acknowledged}; found: ${found}; lost: ${lost}.` +
      (unconfirmed === 0
        ? ''
        : ` Writes in flight when the leader died (may or may not have been committed): ${unconfirmed}.`),
  );
  printText('');
}

function nextStepsText(servers: readonly string[]): string {
  const [first] = servers;
  const list = servers.join(',');
  return `The cluster is still running. Try it from another terminal:

  npx dqlite-node sql -s ${list} ${DATABASE}
  npx dqlite-node cluster -s ${list} list
  dqlite -s ${first} ${DATABASE} "SELECT * FROM planet"     (Debian: apt install go-dqlite)

or from a program:

  import { connect } from 'dqlite-node/client';
  const db = await connect({ servers: ['${first}'], database: '${DATABASE}' });
  console.log(await db.sql\`SELECT * FROM planet WHERE moons > \${1}\`);
  await db.close();

Every commit is archived. Delete some rows, then restore them with these commands or on the console's Backup page:

  npx dqlite-node sql -s ${list} ${DATABASE} "DELETE FROM visit"
  npx dqlite-node undo -s ${list} ${DATABASE} --find
  npx dqlite-node undo -s ${list} ${DATABASE} --table visit --to ENTRY --yes     (ENTRY comes from --find)

Press Ctrl-C to stop the demo and delete its data.`;
}

async function loadSampleData(client: Client): Promise<void> {
  await client.exec(
    `CREATE TABLE planet (
       id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, discovered INTEGER, radius_km REAL, moons INTEGER
     );
     CREATE TABLE visit (id INTEGER PRIMARY KEY, planet INTEGER REFERENCES planet (id), at TEXT)`,
  );
  await client.transaction(async transaction => {
    const insert = 'INSERT INTO planet (name, discovered, radius_km, moons) VALUES (?, ?, ?, ?)';
    for (const planet of PLANETS) await transaction.exec(insert, planet);
  });
  printText(`\nLoaded ${PLANETS.length} planets into ${DATABASE}, in one transaction.\n`);
}

async function printQuery(client: Client, sql: string): Promise<void> {
  const { columns, rows } = await client.query(sql).result();
  const names = columns.map(({ name }) => name);
  const cells = rows.map(row => names.map(name => String(row[name])));
  printText(`> ${sql}\n${alignColumns([names, ...cells]).join('\n')}\n`);
}

const BROWSER_COMMANDS: Readonly<Partial<Record<NodeJS.Platform, readonly string[]>>> = {
  darwin: ['open'],
  win32: ['cmd', '/c', 'start', ''],
};

/** Launches a browser. Returns false, without launching one, if there is no display or this is an SSH session. */
function openInBrowser(url: string): boolean {
  const { DISPLAY, WAYLAND_DISPLAY, SSH_CONNECTION } = process.env;
  const hasScreen = Boolean(DISPLAY) || Boolean(WAYLAND_DISPLAY);
  const opener = BROWSER_COMMANDS[process.platform] ?? (hasScreen ? ['xdg-open'] : undefined);
  if (opener === undefined || Boolean(SSH_CONNECTION)) return false;
  const [program, ...args] = opener;
  const child = spawn(program!, [...args, url], { stdio: 'ignore', detached: true });
  // Ignore a failure: the URL was printed, so the user can open it manually.
  child.on('error', () => {});
  child.unref();
  return true;
}

const VISIT_INTERVAL_MS = 100;

/** Writes and reads until the client is closed, so that the console has something to show. */
async function simulateVisitors(client: Client): Promise<void> {
  const insert = 'INSERT INTO visit (planet, at) SELECT id, datetime() FROM planet ORDER BY random() LIMIT 1';
  const popular = 'SELECT name, count(*) AS visits FROM visit JOIN planet ON planet.id = visit.planet GROUP BY name';
  for (;;) {
    try {
      await client.exec(insert);
      await client.query(popular);
    } catch (error) {
      // Stop once the client is closed. Ignore other errors, which are expected while the cluster has no leader.
      if (error instanceof DqliteError && error.code === 'CLOSED') return;
    }
    await new Promise(resolve => setTimeout(resolve, VISIT_INTERVAL_MS));
  }
}
