/** The systems of the vector benchmark, each filled with the same rows. */

import { createRequire } from 'node:module';
import path from 'node:path';
import { connect } from '../../src/client/index.ts';
import { ROOT } from '../../test/support/paths.ts';
import { startNode } from './cluster.ts';
import { postgresPool, startPostgres } from './postgres.ts';
import { portOf } from './servers.ts';

export const DIMENSIONS = 768;
const ROWS_PER_INSERT = 500;

export interface VectorSystem {
  readonly name: string;
  /** The process that searches. */
  readonly pid: number;
  nearest(table: string, isFiltered: boolean, target: Float32Array): Promise<readonly Record<string, unknown>[]>;
}

/** The vectors of each table, by its name. */
export type VectorTables = ReadonlyMap<string, readonly Float32Array[]>;

interface Libsql {
  loadExtension(file: string): void;
  exec(sql: string): void;
  prepare(sql: string): { run(values: unknown[]): void; all(values: unknown[]): Record<string, unknown>[] };
}

const FILTER = "status = 'open'";
const bytesOf = ({ buffer }: Float32Array): Buffer => Buffer.from(buffer);
const tableSql = (name: string, type: string): string =>
  `TABLE ${name} (id INTEGER PRIMARY KEY, status TEXT, embedding ${type})`;
const searchSql = (table: string, isFiltered: boolean, distance: string): string =>
  `SELECT id FROM ${table} ${isFiltered ? `WHERE ${FILTER}` : ''} ORDER BY ${distance} LIMIT 10`;

function* inserts(tables: VectorTables, prefix: '?' | '$'): Generator<[sql: string, values: Float32Array[]]> {
  for (const [name, vectors] of tables) {
    for (let first = 0; first < vectors.length; first += ROWS_PER_INSERT) {
      const values = vectors.slice(first, first + ROWS_PER_INSERT);
      const rows = values.map((_, i) => `(${first + i}, '${i % 4 === 0 ? 'open' : 'closed'}', ${prefix}${i + 1})`);
      yield [`INSERT INTO ${name} VALUES ${rows.join()}`, values];
    }
  }
}

export async function startOurSearch(folder: string, tables: VectorTables): Promise<VectorSystem> {
  const node = await startNode(folder, []);
  const db = await connect({ servers: [node.address], database: 'bench' });
  for (const name of tables.keys()) await db.exec(`CREATE ${tableSql(name, 'BLOB')}`);
  for (const [sql, values] of inserts(tables, '?')) await db.exec(sql, values);
  return {
    name: 'ours',
    pid: node.child!.pid!,
    nearest: (table, isFiltered, target) =>
      db.query(searchSql(table, isFiltered, 'vector_distance_cos(embedding, ?)'), [target]),
  };
}

/** Looks in test/interop/clients and in NODE_PATH. */
function optionalPackage(name: string): unknown {
  try {
    return createRequire(path.join(ROOT, 'test/interop/clients/package.json'))(name);
  } catch {
    console.error(`${name} is not installed: left out`);
    return undefined;
  }
}

/** libSQL runs in this process, and also hosts the sqlite-vec extension. */
export function openLibraries(folder: string, tables: VectorTables): VectorSystem[] {
  const Database = optionalPackage('libsql') as (new (file: string) => Libsql) | undefined;
  if (Database === undefined) return [];
  const db = new Database(path.join(folder, 'vectors.db'));
  db.exec('PRAGMA synchronous = OFF');
  for (const name of tables.keys()) db.exec(`CREATE ${tableSql(name, 'BLOB')}`);
  for (const [sql, values] of inserts(tables, '?')) db.prepare(sql).run(values.map(bytesOf));
  const system = (name: string, sqlOf: (table: string, isFiltered: boolean) => string): VectorSystem => ({
    name,
    pid: process.pid,
    nearest: async (table, isFiltered, target) => db.prepare(sqlOf(table, isFiltered)).all([bytesOf(target)]),
  });
  const systems = [
    system('libSQL', (table, isFiltered) => searchSql(table, isFiltered, 'vector_distance_cos(embedding, ?)')),
  ];
  const extension = optionalPackage('sqlite-vec') as { getLoadablePath(): string } | undefined;
  if (extension !== undefined) {
    db.loadExtension(extension.getLoadablePath());
    for (const name of tables.keys()) {
      db.exec(
        `CREATE VIRTUAL TABLE vec_${name} USING vec0(status TEXT, embedding float[${DIMENSIONS}] distance_metric=cosine)`,
      );
      db.exec(`INSERT INTO vec_${name} (rowid, status, embedding) SELECT * FROM ${name}`);
    }
    systems.push(
      system('sqlite-vec', (table, isFiltered) => searchSql(table, isFiltered, 'vec_distance_cosine(embedding, ?)')),
      system(
        'sqlite-vec `vec0`',
        (table, isFiltered) =>
          `SELECT rowid AS id FROM vec_${table} WHERE embedding MATCH ? AND k = 10 ${isFiltered ? `AND ${FILTER}` : ''}`,
      ),
    );
  }
  // A durable commit, so that the system does not write the file back during the rounds.
  db.exec('PRAGMA synchronous = FULL; PRAGMA user_version = 1');
  return systems;
}

/** pgvector's binary format: the dimensions in the upper half of a word, then the elements, all big-endian. */
const toPgvector = (vector: Float32Array): Buffer =>
  Buffer.concat([Buffer.from(Uint32Array.of(vector.length << 16).buffer), bytesOf(vector)]).swap32();

/** Returns PostgreSQL with its default storage, which moves vectors to a TOAST table, and with vectors in the rows. */
export async function startPgvector(programs: string, folder: string, tables: VectorTables): Promise<VectorSystem[]> {
  const server = await startPostgres(programs, folder, { settings: ['shared_buffers=2GB'] });
  const pool = postgresPool(portOf(server), server.secret, 1);
  await pool.query('CREATE EXTENSION vector');
  for (const name of tables.keys()) {
    // Unlogged tables keep the standbys idle.
    await pool.query(`CREATE UNLOGGED ${tableSql(name, `vector(${DIMENSIONS}) STORAGE PLAIN`)}`);
    await pool.query(`CREATE UNLOGGED ${tableSql(`toast_${name}`, `vector(${DIMENSIONS})`)}`);
  }
  for (const [sql, values] of inserts(tables, '$')) await pool.query(sql, values.map(toPgvector));
  for (const name of tables.keys()) await pool.query(`INSERT INTO toast_${name} SELECT * FROM ${name}`);
  await pool.query('VACUUM ANALYZE');
  return Object.entries({ pgvector: 'toast_', 'pgvector `PLAIN`': '' }).map(([name, prefix]) => ({
    name,
    pid: server.children[0]!.pid!,
    nearest: async (table, isFiltered, target) =>
      (await pool.query(searchSql(prefix + table, isFiltered, 'embedding <=> $1'), [toPgvector(target)])).rows,
  }));
}
