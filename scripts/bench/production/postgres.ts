/** PostgreSQL with two standbys for the production benchmark. */

import type { ChildProcess } from 'node:child_process';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import type pg from 'pg';
import { freePort } from '../../../test/support/ports.ts';
import { postgresDatabase, type Database } from '../database.ts';
import { PostgresDirectory, postgresPool, QUORUM_SETTING, STANDBYS, startPostgres } from '../postgres.ts';
import { stopProcess } from '../processes.ts';
import { eventually, portOf, stop } from '../servers.ts';
import { CONNECTIONS, until, type Start, type System } from './system.ts';
import type { Volumes } from './volume.ts';

const SETTINGS = [
  'shared_buffers=64MB',
  'random_page_cost=1.1',
  'ssl=on',
  'ssl_cert_file=../server.crt',
  'ssl_key_file=../server.key',
  'archive_mode=on',
  'archive_command=nice gzip -1 < %p > ../archive/%f',
  QUORUM_SETTING,
];
const CERTIFICATE = [
  ...['req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes'],
  ...['-subj', '/CN=localhost', '-addext', 'subjectAltName=DNS:localhost,IP:127.0.0.1'],
  ...['-keyout', 'server.key', '-out', 'server.crt'],
];
const CAUGHT_UP_STANDBYS =
  "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'quorum' AND flush_lsn - replay_lsn < 100000";

interface Member {
  readonly directory: string;
  readonly child: ChildProcess;
  readonly pool: pg.Pool;
  readonly db: Database;
}

async function startServers(folder: PostgresDirectory, volumes: Volumes, primaryPort: number): Promise<System> {
  await folder.run('mkdir', ['archive']);
  await folder.run('openssl', CERTIFICATE);
  const ssl = { ca: readFileSync(path.join(folder.path, 'server.crt')) };
  const members: Member[] = [];
  for (const name of ['primary', ...STANDBYS]) {
    const directory = path.join(folder.path, name);
    const port = name === 'primary' ? primaryPort : await freePort();
    const child = folder.start(name, port, SETTINGS, volumes.attach(directory));
    const pool = postgresPool(port, folder.password, CONNECTIONS, ssl);
    await eventually(() => pool.query('SELECT 1'));
    members.push({ directory, child, pool, db: postgresDatabase(pool) });
  }
  let primary = members[0]!;
  const source = ['--host=127.0.0.1', `--port=${primaryPort}`, '--username=postgres'];
  const copy = (...args: string[]): Promise<void> =>
    folder.run('nice', ['pg_basebackup', ...source, '--checkpoint=fast', '--no-sync', ...args]);
  return {
    get db() {
      return primary.db;
    },
    optimistic: undefined,
    leader: async () => ({ directory: primary.directory, pid: primary.child.pid! }),
    async settle(next) {
      await until('the standbys', async () => (await primary.db.query(CAUGHT_UP_STANDBYS)).length === STANDBYS.length);
      // Spare PostgreSQL the burst of a fast checkpoint, which an operator can spread out.
      if (next === 'copy') await primary.db.script('CHECKPOINT');
    },
    backUp: () => copy('--pgdata=backup', '--format=tar', '--compress=1', '--wal-method=none'),
    copyToNewMember: () => copy('--pgdata=new', '--write-recovery-conf'),
    async failOver() {
      await stopProcess(primary.child, 'SIGQUIT');
      primary = members[1]!;
      await primary.db.script('SELECT pg_promote()');
    },
    async stop() {
      for (const { pool, child } of members) await pool.end().then(() => stopProcess(child, 'SIGQUIT'));
    },
  };
}

export async function loadPostgres(
  programs: string,
  directory: string,
  load: (db: Database) => Promise<void>,
): Promise<Start> {
  const server = await startPostgres(programs, directory, {
    hasChecksums: true,
    load: pool => load(postgresDatabase(pool)),
  });
  await stop(server);
  // The standbys' configuration has the primary's port and password.
  return (copy, volumes) => startServers(new PostgresDirectory(programs, copy, server.secret), volumes, portOf(server));
}
