/**
 * Runs Debian's PostgreSQL as a primary with two standbys on 127.0.0.1, in a separate directory. If this process is root,
 * PostgreSQL runs as `nobody`, because it refuses to run as root. The system's clusters are not touched.
 */

import { execFile, execFileSync, spawn, type SpawnOptions } from 'node:child_process';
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
const STANDBYS = ['standby1', 'standby2'];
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

interface PostgresOptions {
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
export function postgresPool(port: number, password: string, max: number): pg.Pool {
  const pool = new pg.Pool({
    host: '127.0.0.1',
    port,
    user: 'postgres',
    database: 'postgres',
    password,
    max,
    idleTimeoutMillis: 0,
  });
  // The server can stop before the idle connections are closed.
  return pool.on('error', () => {});
}

/** A commit waits until one of the two standbys has also written it to disk. */
export async function startPostgres(
  programs: string,
  folder: string,
  { route, settings = [], load }: PostgresOptions = {},
): Promise<PostgresServer> {
  const user = unprivileged();
  const secret = randomBytes(16).toString('hex');
  const options: SpawnOptions = { ...user, cwd: folder, env: { PATH: process.env['PATH'], PGPASSWORD: secret } };
  if (user !== undefined) chownSync(folder, user.uid, user.gid);
  const passwordFile = path.join(folder, 'password');
  writeFileSync(passwordFile, secret, { mode: 0o600 });
  if (user !== undefined) chownSync(passwordFile, user.uid, user.gid);

  const start = async (directory: string, roleSettings: readonly string[]) => {
    const port = await freePort();
    const all = [
      'listen_addresses=127.0.0.1',
      `port=${port}`,
      'unix_socket_directories=',
      ...settings,
      ...roleSettings,
    ];
    const args = ['-D', directory, ...all.flatMap(setting => ['-c', setting])];
    return { port, child: spawn(path.join(programs, 'postgres'), args, { ...options, stdio: 'ignore' }) };
  };
  const first = path.join(folder, 'primary');
  const access = ['--username=postgres', '--auth=scram-sha-256', `--pwfile=${passwordFile}`];
  await run(path.join(programs, 'initdb'), ['-D', first, ...access, '--encoding=UTF8', '--locale=C'], options);
  const primary = await start(first, [`synchronous_standby_names=ANY 1 (${STANDBYS.join(', ')})`]);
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
    const directory = path.join(folder, name);
    const source = `host=127.0.0.1 port=${(await route?.(primary.port)) ?? primary.port} user=postgres`;
    const copy = ['--pgdata', directory, '--dbname', source, '--write-recovery-conf', '--checkpoint=fast'];
    // Without a slot, a checkpoint can remove WAL that the standby still needs.
    copy.push('--create-slot', `--slot=${name}`, '--no-manifest');
    await run(path.join(programs, 'pg_basebackup'), copy, options);
    servers.push(await start(directory, [`cluster_name=${name}`]));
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
