/** The entry points that have a page in the API reference. */

export interface EntryPoint {
  readonly name: string;
  readonly summary: string;
  /** The file whose exports are listed, below `dist/src`. */
  readonly index?: string;
  /** Declarations that users see but `index` does not export by name, by file. `A as B` lists A under the name B. */
  readonly others?: Readonly<Record<string, readonly string[]>>;
}

export const ENTRY_POINTS: readonly EntryPoint[] = [
  {
    name: 'dqlite-node/client',
    summary: 'The async client. See the [client guide](../../guides/client.md).',
    index: 'client/index.d.ts',
    others: { 'client/query/executor.d.ts': ['Executor'] },
  },
  {
    name: 'dqlite-node',
    summary: 'Runs a node in your application. See [Embedding a node](../../guides/embedding.md).',
    index: 'node/index.d.ts',
    others: { 'recovery/archive/location.d.ts': ['ArchiveOptions'], 'core/sqlite/sqlite.d.ts': ['SqliteLimits'] },
  },
  {
    // Its index exports wrappers and aliases, to match the shape of better-sqlite3. These are the declarations behind them.
    name: 'dqlite-node/sync',
    summary:
      'The [synchronous driver](../../guides/synchronous-driver.md). The default export, `Database`, implements the API of ' +
      'better-sqlite3, and `DatabaseSync` that of `node:sqlite`. Members without a description behave as in those libraries. ' +
      'The type names of `@types/better-sqlite3`, such as `Database.Options` and `Database.Transaction`, are also available.',
    others: {
      'drivers/sync/better-sqlite3/database.d.ts': ['Database', 'DatabaseOptions', 'PragmaOptions'],
      'drivers/sync/better-sqlite3/statement.d.ts': ['Statement as Database.Statement', 'RunResult'],
      'drivers/sync/better-sqlite3/transaction.d.ts': ['TransactionFunction'],
      'drivers/sync/better-sqlite3/backup.d.ts': ['BackupOptions', 'BackupProgress'],
      'drivers/sync/better-sqlite3/error.d.ts': ['SqliteError'],
      'drivers/sync/node-sqlite/database-sync.d.ts': ['backup', 'DatabaseSync', 'DatabaseSyncOptions'],
      'drivers/sync/node-sqlite/statement-sync.d.ts': ['StatementSync', 'StatementOptions', 'StatementResult'],
      'drivers/sync/node-sqlite/tag-store.d.ts': ['TagStore'],
      'drivers/sync/replicated/options.d.ts': ['ClusterOptions'],
      'drivers/sync/lock-signal.d.ts': ['LockSignal'],
    },
  },
  {
    name: 'dqlite-node/sqlite3',
    summary:
      'The [API of the `sqlite3` package](../../guides/synchronous-driver.md#the-sqlite3-api). Members without a description behave as in that package, and so do the exported `constants`, such as `OPEN_READONLY`.',
    others: {
      'drivers/sync/sqlite3/index.d.ts': [
        'Backup',
        'cached',
        'Database',
        'DatabaseOptions',
        'RunResult',
        'Sqlite3Error',
        'Statement',
        'verbose',
      ],
    },
  },
  {
    name: 'dqlite-node/past',
    summary: 'Point-in-time recovery and historical queries. See [Undo](../../operations/undo.md).',
    index: 'recovery/point-in-time/index.d.ts',
  },
  {
    name: 'dqlite-node/testing',
    summary:
      'Throwaway databases and clusters for your tests. See [Testing your application](../../guides/testing.md).',
    index: 'node/testing/index.d.ts',
  },
  {
    name: 'dqlite-node/kysely',
    summary: 'The [Kysely dialect](../../guides/kysely.md).',
    index: 'drivers/kysely/index.d.ts',
  },
  {
    name: 'dqlite-node/drizzle',
    summary: 'The [Drizzle driver](../../guides/drizzle.md).',
    index: 'drivers/drizzle/index.d.ts',
    others: { 'drivers/drizzle/database-0.d.ts': ['Database0'], 'drivers/drizzle/types-1.d.ts': ['Database1'] },
  },
  {
    name: 'dqlite-node/prisma',
    summary: 'The [Prisma adapter](../../guides/prisma.md).',
    index: 'drivers/prisma/index.d.ts',
  },
  {
    name: 'dqlite-node/jobs',
    summary: '[Background jobs](../../guides/jobs.md).',
    index: 'drivers/jobs/index.d.ts',
  },
  {
    name: 'dqlite-node/socket.io',
    summary: 'The [Socket.IO adapter](../../guides/live-queries.md#socketio).',
    index: 'drivers/socket.io/index.d.ts',
  },
];
