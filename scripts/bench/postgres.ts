/**
 * Runs Debian's PostgreSQL as a primary with two standbys on 127.0.0.1, in a separate directory. If this process is root,
 * PostgreSQL runs as `nobody`, because it refuses to run as root. The system's clusters are not touched.
 */

import { execFile, execFileSync, spawn, type SpawnOptions } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { chownSync, existsSync, readdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import pg from 'pg';
import { freePort } from '../../test/support/ports.ts';
import type { Route } from './cluster.ts';
import { eventually, type Server } from './servers.ts';

const VERSIONS = '/usr/lib/postgresql';
const STANDBYS = ['standby1', 'standby2'];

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

/**
 * A commit waits until one of the two standbys has also written it to disk. All other settings are Debian's defaults. The
 * standbys reach the primary through `route`.
 */
export async function startPostgres(programs: string, folder: string, route?: Route): Promise<Server> {
  const user = unprivileged();
  const secret = randomBytes(16).toString('hex');
  const options: SpawnOptions = { ...user, cwd: folder, env: { PATH: process.env['PATH'], PGPASSWORD: secret } };
  if (user !== undefined) chownSync(folder, user.uid, user.gid);
  const passwordFile = path.join(folder, 'password');
  writeFileSync(passwordFile, secret, { mode: 0o600 });
  if (user !== undefined) chownSync(passwordFile, user.uid, user.gid);

  const start = async (directory: string, settings: readonly string[]) => {
    const port = await freePort();
    const all = ['listen_addresses=127.0.0.1', `port=${port}`, 'unix_socket_directories=', ...settings];
    const args = ['-D', directory, ...all.flatMap(setting => ['-c', setting])];
    return { port, child: spawn(path.join(programs, 'postgres'), args, { ...options, stdio: 'ignore' }) };
  };
  const first = path.join(folder, 'primary');
  const access = ['--username=postgres', '--auth=scram-sha-256', `--pwfile=${passwordFile}`];
  await run(path.join(programs, 'initdb'), ['-D', first, ...access, '--encoding=UTF8', '--locale=C'], options);
  const primary = await start(first, [`synchronous_standby_names=ANY 1 (${STANDBYS.join(', ')})`]);
  const children = [primary.child];
  const connection = { host: '127.0.0.1', port: primary.port, user: 'postgres', password: secret };
  await eventually(() => ask(connection, 'SELECT 1'));
  for (const name of STANDBYS) {
    const directory = path.join(folder, name);
    const source = `host=127.0.0.1 port=${(await route?.(primary.port)) ?? primary.port} user=postgres`;
    const copy = ['--pgdata', directory, '--dbname', source, '--write-recovery-conf', '--checkpoint=fast'];
    await run(path.join(programs, 'pg_basebackup'), copy, options);
    children.push((await start(directory, [`cluster_name=${name}`])).child);
  }
  await eventually(async () => {
    const found = await ask(connection, "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'quorum'");
    if (found < STANDBYS.length) throw new Error(`${found} standbys of PostgreSQL replicate`);
  });
  return { address: `127.0.0.1:${primary.port}`, children, secret, stopSignal: 'SIGINT' };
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
