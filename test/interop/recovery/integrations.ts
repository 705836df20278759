/** The integrations that the manual recommends. Their setup code comes from the manual, so a recipe that changes is tested. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { blocksOf } from '../../support/docs/readme.ts';
import { ROOT } from '../../support/paths.ts';

export interface Integration {
  readonly name: string;
  /**
   * A TypeScript module that exports the result of a function in clients/recovery/libraries.mjs. It has the manual's
   * addresses and database names, and `url` is the database's HTTP URL.
   */
  readonly source: string;
  /** Whether the application runs under `dqlite-node/register`. */
  readonly hasHook?: boolean;
  /** A directory of `clients` whose packages replace those of the same name. */
  readonly packages?: string;
  readonly isInGate?: boolean;
}

const DRIZZLE = 'docs/guides/drizzle.md';
const PRISMA = 'docs/guides/prisma.md';
const KYSELY = 'docs/guides/kysely.md';
const ORMS = 'docs/guides/orms.md';
const SYNC = 'docs/guides/synchronous-driver.md';

/** Returns the first example that contains `text`. With `lastLine`, it ends after the line that starts with that. */
function example(guide: string, text: string, lastLine?: string): string {
  const block = blocksOf(guide).find(block => /^[jt]s$/.test(block.language) && block.text.includes(text));
  assert.ok(block !== undefined, `${guide} has an example with ${text}`);
  if (lastLine === undefined) return block.text;
  const lines = block.text.split('\n');
  const last = lines.findIndex(line => line.startsWith(lastLine));
  assert.ok(last !== -1, `${block.where} has a line with ${lastLine}`);
  return lines.slice(0, last + 1).join('\n');
}

/** Returns the code at the start of the second column, in the table row of a library. */
function cell(guide: string, library: string): string {
  const start = `| ${library} | \``;
  const lines = readFileSync(path.join(ROOT, guide), 'utf8').split('\n');
  const row = lines.find(line => line.startsWith(start));
  assert.ok(row !== undefined, `${guide} has a row for ${library}`);
  return row.slice(start.length, row.indexOf('`', start.length));
}

const SYNC_IMPORT = "import Database from 'dqlite-node/sync';";
const SQLITE3_IMPORT = "import sqlite3 from 'dqlite-node/sqlite3';";

const entitiesOf = (library: 'mikroOrm' | 'typeOrm', from: string): string =>
  `import { EntitySchema } from '${from}';
  const entities = libraries.${library}Entities(EntitySchema);`;

const prismaWith = (adapter: string): string =>
  `import { PrismaClient } from '@prisma/client';
  export default libraries.onPrisma(new PrismaClient({ adapter: ${adapter} }));`;

const kyselyWith = (dialect: string): string =>
  `import { Kysely } from 'kysely';
  export default libraries.onKysely(new Kysely({ dialect: ${dialect} }));`;

const libsqlClientWith = (url: string): string =>
  `import { createClient } from '@libsql/client';
  export default libraries.onLibsqlClient(createClient({ url: ${url} }));`;

const SEQUELIZE = `import { Sequelize } from 'sequelize';
  const options = { dialect: 'sqlite', storage: 'app.db', transactionType: 'IMMEDIATE', logging: false };
  export default libraries.onSequelize(new Sequelize(options));`;

const NATIVE: readonly Integration[] = [
  {
    name: 'Drizzle with the native adapter',
    source: `${example(DRIZZLE, 'dqlite-node/drizzle', 'const db')}
      export default await libraries.onDrizzle(db);`,
    isInGate: true,
  },
  {
    name: 'Prisma with the native adapter',
    source: `${example(PRISMA, 'new PrismaDqlite')}
      export default libraries.onPrisma(prisma);`,
  },
  {
    name: 'Kysely with the native adapter',
    source: `${example(KYSELY, 'new Kysely', 'const db')}
      export default libraries.onKysely(db);`,
  },
  {
    name: 'MikroORM 7 with the native adapter',
    source: `${entitiesOf('mikroOrm', '@mikro-orm/core')}
      ${example(ORMS, '@mikro-orm/sql')}
      export default libraries.onMikroOrm(orm);`,
    packages: 'mikro-orm-7',
  },
];

const HTTP: readonly Integration[] = [
  { name: '@libsql/client over HTTP', source: libsqlClientWith('url') },
  { name: '@libsql/client over WebSocket', source: libsqlClientWith("url.replace('http:', 'ws:')") },
  {
    name: 'Drizzle over HTTP',
    source: `${example(ORMS, 'drizzle-orm/libsql', 'const db')}
      export default await libraries.onDrizzle(db);`,
  },
  {
    name: 'Prisma over HTTP',
    source: `import { PrismaLibSql } from '@prisma/adapter-libsql';
      ${prismaWith(cell(ORMS, 'Prisma 7.10'))}`,
  },
  {
    name: 'libsql over HTTP',
    source: `import Database from 'libsql';
      ${example(ORMS, 'let db = new Database(url)')}
      export default libraries.onBetterSqlite3(() => db, transaction);`,
  },
  {
    name: '@tursodatabase/serverless over HTTP',
    source: `import { connect } from '@tursodatabase/serverless';
      export default libraries.onServerless(${cell(ORMS, '`@tursodatabase/serverless` 1.4')});`,
  },
  {
    name: 'Kysely over HTTP',
    source: `import { LibsqlDialect } from '@libsql/kysely-libsql';
      ${kyselyWith(cell(ORMS, 'Kysely 0.28'))}`,
  },
  {
    name: 'TypeORM 1.x over HTTP',
    source: `import libsql from 'libsql';
      import { DataSource } from 'typeorm';
      ${entitiesOf('typeOrm', 'typeorm')}
      const source = await new DataSource({ ...${cell(ORMS, 'TypeORM 1.1')}, entities }).initialize();
      ${example(ORMS, 'runner.rollbackTransaction')}
      export default libraries.onTypeOrm(source);`,
    isInGate: true,
  },
  {
    name: 'MikroORM 6 over HTTP',
    source: `import { MikroORM } from '@mikro-orm/libsql';
      ${entitiesOf('mikroOrm', '@mikro-orm/libsql')}
      ${example(ORMS, 'class RemoteDialect')}
      export default libraries.onMikroOrm(await MikroORM.init({ ...${cell(ORMS, 'MikroORM 6.6')}, entities }));`,
  },
];

const SYNCHRONOUS: readonly Integration[] = [
  {
    name: 'Kysely with the synchronous driver',
    source: `${SYNC_IMPORT}
      import { SqliteDialect } from 'kysely';
      ${kyselyWith(cell(SYNC, 'Kysely'))}`,
  },
  {
    name: 'Drizzle with the synchronous driver',
    source: `${SYNC_IMPORT}
      import { drizzle } from 'drizzle-orm/better-sqlite3';
      export default await libraries.onDrizzle(${cell(SYNC, 'Drizzle')}, { isBlocking: true });`,
  },
  {
    name: 'Knex with the synchronous driver',
    source: `${example(SYNC, 'class SyncClient')}
      export default libraries.onKnex(db);`,
  },
  {
    name: 'TypeORM 1.x with the synchronous driver',
    source: `${entitiesOf('typeOrm', 'typeorm')}
      ${example(ORMS, 'driver: Database')}
      export default libraries.onTypeOrm(source);`,
    isInGate: true,
  },
];

const SQLITE3: readonly Integration[] = [
  {
    name: 'Sequelize with the sqlite3 API',
    source: `${example(ORMS, cell(SYNC, 'Sequelize 6'))}
      sequelize.options.logging = false;
      export default libraries.onSequelize(sequelize);`,
    isInGate: true,
  },
  {
    name: 'TypeORM 0.3 with the sqlite3 API',
    source: `${SQLITE3_IMPORT}
      import { DataSource } from 'typeorm-sqlite3';
      ${entitiesOf('typeOrm', 'typeorm-sqlite3')}
      const source = new DataSource({ type: 'sqlite', database: 'app.db', entities, ${cell(SYNC, 'TypeORM 0.3')} });
      export default libraries.onTypeOrm(await source.initialize());`,
  },
  {
    // The manual describes this subclass by its differences from the one for the synchronous driver.
    name: 'Knex with the sqlite3 API',
    source: `${example(SYNC, 'class SyncClient').replace('better-sqlite3', 'sqlite3').replace('/sync', '/sqlite3')}
      export default libraries.onKnex(db);`,
  },
];

/** These applications are unmodified, so the manual has no code for them. */
const HOOKED: readonly Integration[] = [
  {
    name: 'better-sqlite3 under the hook',
    source: `import Database from 'better-sqlite3';
      const db = new Database('app.db');
      export default libraries.onBetterSqlite3(() => db);`,
  },
  {
    name: 'node:sqlite under the hook',
    source: `import { DatabaseSync } from 'node:sqlite';
      export default libraries.onNodeSqlite(new DatabaseSync('app.db'));`,
  },
  { name: '@libsql/client under the hook', source: libsqlClientWith("'file:app.db'") },
  { name: 'Sequelize under the hook', source: SEQUELIZE },
  {
    name: 'Prisma with better-sqlite3 under the hook',
    source: `import { PrismaBetterSqlite3 } from '@prisma/adapter-better-sqlite3';
      ${prismaWith("new PrismaBetterSqlite3({ url: 'file:app.db' })")}`,
  },
  {
    name: 'Prisma with libSQL under the hook',
    source: `import { PrismaLibSql } from '@prisma/adapter-libsql';
      ${prismaWith("new PrismaLibSql({ url: 'file:app.db' })")}`,
  },
].map(integration => ({ ...integration, hasHook: true }));

export const INTEGRATIONS: readonly Integration[] = [...NATIVE, ...HTTP, ...SYNCHRONOUS, ...SQLITE3, ...HOOKED];
