/**
 * Runs Debian's PostgreSQL as a primary with two standbys on 127.0.0.1, in a separate directory. If this process is root,
 * PostgreSQL runs as `nobody`, because it refuses to run as root. The system's clusters are not touched.
 */

import { execFile, execFileSync, spawn, type ChildProcess, type SpawnOptions } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { chownSync, existsSync, readdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import pg from 'pg';
import { freePort } from '../../test/support/ports.ts';
import type { Route } from './cluster.ts';
import { eventually, type Server } from './servers.ts';

const VERSIONS = '/usr/lib/postgresql';
export const STANDBYS: readonly string[] = ['standby1', 'standby2'];
export const QUORUM_SETTING: string = `synchronous_standby_names=ANY 1 (${STANDBYS.join(', ')})`;
/** Time for the standbys to replay a checkpoint record. */
const REPLAY_MS = 300;

const run = promisify(execFile);

/** Returns the binary directory of the newest installed version, or undefined if none is installed. */
export function postgresPrograms(): string | undefined {
  const versions = (existsSync(VERSIONS) ? readdirSync(VERSIONS) : []).sort((a, b) => Number(b) - Number(a));
  const found = versions
    .map(version => path.join(VERSIONS, version, 'bin'))
    .find(bin => existsSync(path.join(bin, 'initdb')));
  if (found === undefined) console.error('PostgreSQL is not installed (Debian: apt-get install postgresql): left out');
  return found;
}

function unprivileged(): { readonly uid: number; readonly gid: number } | undefined {
  if (process.getuid?.() !== 0) return undefined;
  const idOf = (option: string): number => Number(execFileSync('id', [option, 'nobody'], { encoding: 'utf8' }));
  return { uid: idOf('-u'), gid: idOf('-g') };
}

/** A directory that contains data directories. Its programs run as the user of the servers. */
export class PostgresDirectory {
  readonly path: string;
  readonly password: string;
  readonly #options: SpawnOptions;

  constructor(programs: string, directory: string, password: string) {
    this.path = directory;
    this.password = password;
    const env = { PATH: `${programs}:${process.env['PATH']}`, PGPASSWORD: password };
    this.#options = { ...unprivileged(), cwd: directory, env };
  }

  async run(program: string, args: readonly string[]): Promise<void> {
    await run(program, args, this.#options);
  }

  /** Starts the server of the data directory `name`. */
  start(name: string, port: number, settings: readonly string[], env: NodeJS.ProcessEnv = {}): ChildProcess {
    const all = ['listen_addresses=127.0.0.1', `port=${port}`, 'unix_socket_directories=', `cluster_name=${name}`];
    const args = ['-D', name, ...[...all, ...settings].flatMap(setting => ['-c', setting])];
    return spawn('postgres', args, { ...this.#options, env: { ...this.#options.env, ...env }, stdio: 'ignore' });
  }
}

interface PostgresOptions {
  readonly hasChecksums?: boolean;
  /** How the standbys reach the primary. */
  readonly route?: Route | undefined;
  /** For all three servers, as `name=value`. The other settings are Debian's defaults. */
  readonly settings?: readonly string[];
  /** Fills the primary before the standbys copy it, which is faster than replicating the rows. */
  readonly load?: (pool: pg.Pool) => Promise<void>;
}

interface PostgresServer extends Server {
  readonly secret: string;
  /** Runs CHECKPOINT on all three servers. */
  checkpoint(): Promise<void>;
}

/** The pool keeps its connections while other sides take their turns. */
export function postgresPool(port: number, password: string, max: number, ssl?: pg.PoolConfig['ssl']): pg.Pool {
  const pool = new pg.Pool({
    host: '127.0.0.1',
    port,
    user: 'postgres',
    database: 'postgres',
    password,
    max,
    ssl,
    idleTimeoutMillis: 0,
  });
  // The server can stop before the idle connections are closed.
  return pool.on('error', () => {});
}

/** A commit waits until one of the two standbys has also written it to disk. */
export async function startPostgres(
  programs: string,
  folder: string,
  { hasChecksums = false, route, settings = [], load }: PostgresOptions = {},
): Promise<PostgresServer> {
  const user = unprivileged();
  const secret = randomBytes(16).toString('hex');
  const directory = new PostgresDirectory(programs, folder, secret);
  if (user !== undefined) chownSync(folder, user.uid, user.gid);
  const passwordFile = path.join(folder, 'password');
  writeFileSync(passwordFile, secret, { mode: 0o600 });
  if (user !== undefined) chownSync(passwordFile, user.uid, user.gid);

  const start = async (name: string) => {
    const port = await freePort();
    return { port, child: directory.start(name, port, [...settings, QUORUM_SETTING]) };
  };
  const access = ['--username=postgres', '--auth=scram-sha-256', `--pwfile=${passwordFile}`];
  const format = ['--encoding=UTF8', '--locale=C', ...(hasChecksums ? ['--data-checksums'] : [])];
  await directory.run('initdb', ['-D', 'primary', ...access, ...format]);
  const primary = await start('primary');
  const servers = [primary];
  const connection = { host: '127.0.0.1', port: primary.port, user: 'postgres', password: secret };
  await eventually(() => ask(connection, 'SELECT 1'));
  if (load !== undefined) {
    const pool = postgresPool(primary.port, secret, 1);
    // No standby exists yet that could confirm a commit.
    await pool.query('SET synchronous_commit = local');
    await load(pool);
    await pool.end();
  }
  for (const name of STANDBYS) {
    const source = `host=127.0.0.1 port=${(await route?.(primary.port)) ?? primary.port} user=postgres`;
    const copy = ['--pgdata', name, '--dbname', source, '--write-recovery-conf', '--checkpoint=fast'];
    // Without a slot, a checkpoint can remove WAL that the standby still needs.
    copy.push('--create-slot', `--slot=${name}`, '--no-manifest');
    await directory.run('pg_basebackup', copy);
    servers.push(await start(name));
  }
  await eventually(async () => {
    const found = await ask(connection, "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'quorum'");
    if (found < STANDBYS.length) throw new Error(`${found} standbys of PostgreSQL replicate`);
  });
  return {
    address: `127.0.0.1:${primary.port}`,
    children: servers.map(({ child }) => child),
    secret,
    stopSignal: 'SIGINT',
    async checkpoint() {
      for (const { port } of servers) {
        await ask({ ...connection, port }, 'CHECKPOINT');
        await sleep(REPLAY_MS);
      }
    },
  };
}

/** Returns the number of rows. */
async function ask(connection: pg.ClientConfig, sql: string): Promise<number> {
  const client = new pg.Client({ ...connection, database: 'postgres' });
  try {
    await client.connect();
    return (await client.query(sql)).rows.length;
  } finally {
    await client.end();
  }
}
