/** Throwaway test databases. All databases in a thread share one node, which starts with the first database. */

import { readdirSync, statSync } from 'node:fs';
import path from 'node:path';
import { Client, type StrictMigrations } from '../../client/index.ts';
import { LeaderAccess, requestFork } from '../../client/internal.ts';
import { checkRuntime } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { SQLITE_CANTOPEN, SQLITE_READONLY_FROZEN } from '../../base/lib/sqlite-codes.ts';
import { RESERVED_OPTIONS, type OwnClientOptions } from '../clients.ts';
import { throwUsageError } from '../options.ts';
import { clientHost, openPort } from './clients.ts';
import { splitArguments, CLOSE_TIMEOUT_MS, closeAfterTest, withKeepAlive, type TestContext } from './lifetime.ts';
import { TestMachine } from './machine.ts';

/** The options of `connect` that do not concern the location of the database. */
export type TestClientOptions = Omit<OwnClientOptions, 'reads' | 'maxStalenessMs'>;

export interface TestDatabaseOptions extends TestClientOptions {
  /** A directory for `db.migrate`. It is applied once to a template, of which each database is an instant fork. */
  readonly migrations?: string | undefined;
  /** The option of `db.migrate`, for `migrations`. */
  readonly strict?: StrictMigrations | undefined;
  /** An open test database. The new one starts as an instant fork of its committed state. */
  readonly template?: TestDatabase | undefined;
}

/** A client whose `close` also deletes its database. `close` rejects with DqliteError CLOSED if the node has crashed. */
export interface TestDatabase extends Client {
  /** The loopback address for other clients and processes: `connect({ servers: db.servers, database: db.database })`. */
  readonly servers: readonly string[];
  /** The generated name of the database. */
  readonly database: string;
}

/** A placeholder address. The shared node does not listen; each database opens its own port. */
const ADDRESS = '127.0.0.1:0';

const machine = new TestMachine(1n, ADDRESS);
let started: Promise<void> | undefined;
/** How often the node had crashed when it was last started. */
let crashesAtStart = 0;
/** How many crashes have failed a call of this module. */
let reportedCrashes = 0;
let lastDatabaseNumber = 0;
const openDatabases = new WeakSet<TestDatabase>();
/** Migrated templates, keyed by the paths, sizes and times of the migration files, which can change in watch mode. */
const templates = new Map<string, Promise<string>>();

const newDatabaseName = (): string => `test-${++lastDatabaseNumber}`;

/**
 * Returns a client for a new, empty or forked database on the real engine. With the context of a node:test or Vitest
 * test, the database is closed and deleted when that test ends. An idle database does not keep the process alive.
 *
 *     const db = await createTestDatabase(t, { migrations: 'migrations' });
 */
export function createTestDatabase(test?: TestContext, options?: TestDatabaseOptions): Promise<TestDatabase>;
export function createTestDatabase(options?: TestDatabaseOptions): Promise<TestDatabase>;
export async function createTestDatabase(
  first?: TestContext | TestDatabaseOptions,
  second?: TestDatabaseOptions,
): Promise<TestDatabase> {
  checkRuntime();
  return withKeepAlive(createDatabase(...splitArguments(first, second)));
}

async function createDatabase(test: TestContext | undefined, given: TestDatabaseOptions): Promise<TestDatabase> {
  const { migrations, strict: _strict, template, ...options } = given;
  checkTemplateOptions(given);
  checkClientOptions(options);
  throwIfCrashedSince(reportedCrashes);
  const earlierCrashes = machine.crashes.length;
  await ensureStarted();
  const database = newDatabaseName();
  const client = createClient(database, options);
  const source = migrations === undefined ? template?.database : await migratedTemplate(migrations, given);
  if (source !== undefined) await fork(source, database);
  const port = await openPort(connection => machine.accept(connection));
  const closeClient = client.close.bind(client);
  const close = closeAfterTest(test, async () => {
    openDatabases.delete(db);
    await closeClient({ timeoutMs: CLOSE_TIMEOUT_MS });
    await port.close();
    throwIfCrashedSince(earlierCrashes);
    await withClient(database, {}, owner => deleteDatabase(owner, database)).finally(() =>
      throwIfCrashedSince(earlierCrashes),
    );
  });
  const db: TestDatabase = Object.assign(client, { servers: [port.address], database, close });
  openDatabases.add(db);
  return db;
}

/** Starts the node on first use, and again after a crash, so that later tests do not fail too. */
function ensureStarted(): Promise<void> {
  if (started === undefined) process.once('exit', failIfCrashIsUnreported);
  if (started === undefined || machine.crashes.length > crashesAtStart) {
    crashesAtStart = machine.crashes.length;
    started = machine.start();
  }
  return started;
}

/** A shared database may never be closed. The node has logged the error. */
function failIfCrashIsUnreported(): void {
  if (machine.crashes.length > reportedCrashes) process.exitCode ||= 1;
}

function throwIfCrashedSince(earlierCrashes: number): void {
  const crash = machine.crashes[earlierCrashes];
  if (crash === undefined) return;
  reportedCrashes = machine.crashes.length;
  throw crash;
}

function checkTemplateOptions({ migrations, strict, template }: TestDatabaseOptions): void {
  if (strict !== undefined && migrations === undefined)
    throw new DqliteError('USAGE', 'the "strict" option requires the "migrations" option');
  if (migrations !== undefined && template !== undefined)
    throw new DqliteError('USAGE', 'the options "migrations" and "template" are mutually exclusive');
  if (migrations !== undefined && typeof migrations !== 'string')
    throw new DqliteError('USAGE', 'the "migrations" option must be the path of a directory');
  if (template !== undefined && !openDatabases.has(template)) {
    throw new DqliteError('USAGE', 'the "template" option must be an open database from createTestDatabase', {
      hint: 'await the template, and close it only after the tests that use it',
    });
  }
}

/** Rejects the options that a test client sets itself. The client validates the rest. Throws DqliteError USAGE. */
export function checkClientOptions(options: object): void {
  const name = RESERVED_OPTIONS.find(reserved => reserved in options);
  if (name !== undefined)
    throwUsageError(`a test client does not accept the option "${name}", because it is set automatically`);
}

function createClient(database: string, options: TestClientOptions): Client {
  const host = { ...clientHost(() => machine), sameThreadAddress: ADDRESS };
  return Client.create({ ...options, servers: [ADDRESS], database }, host);
}

async function withClient(
  database: string,
  options: TestClientOptions,
  work: (client: Client) => Promise<unknown>,
): Promise<void> {
  await using client = createClient(database, options);
  await work(client);
}

async function deleteDatabase(client: Client, database: string): Promise<void> {
  await client.exec('BEGIN IMMEDIATE; PRAGMA delete_database; COMMIT').catch(async (error: DqliteError) => {
    if (error.sqliteCode !== SQLITE_READONLY_FROZEN) throw error;
    await client.cluster.unfreeze(database);
    await deleteDatabase(client, database);
  });
}

async function fork(source: string, target: string): Promise<void> {
  const access = new LeaderAccess(
    clientHost(() => machine),
    [ADDRESS],
  );
  const connection = await access.connect();
  try {
    if ((await requestFork(connection, source, target)) === undefined)
      throw new DqliteError('UNSUPPORTED', `the test node could not fork the template ${source}`);
  } catch (error) {
    // A template that was never written to does not exist yet, so the new database stays empty.
    if (!(error instanceof DqliteError) || error.sqliteCode !== SQLITE_CANTOPEN) throw error;
  } finally {
    connection.close();
  }
}

/** Returns the name of a database to which the migrations were applied. */
function migratedTemplate(
  directory: string,
  { doubleQuotedStrings = false, strict = true }: TestDatabaseOptions,
): Promise<string> {
  const key = `${doubleQuotedStrings} ${JSON.stringify(strict)} ${directoryFingerprint(path.resolve(directory))}`;
  let template = templates.get(key);
  if (template === undefined) {
    const name = newDatabaseName();
    template = withClient(name, { doubleQuotedStrings }, client => client.migrate(directory, { strict })).then(
      () => name,
    );
    templates.set(key, template);
  }
  return template;
}

function directoryFingerprint(directory: string): string {
  try {
    const files = readdirSync(directory, { recursive: true, encoding: 'utf8' }).map(name => {
      const { size, mtimeMs } = statSync(path.join(directory, name));
      return [name, size, mtimeMs];
    });
    return JSON.stringify([directory, files]);
  } catch {
    // Ignore the error, because `migrate` reports an unreadable directory.
    return directory;
  }
}
