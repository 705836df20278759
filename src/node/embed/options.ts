/** The options of `embed`, and the checks that need no environment variable. */

import type { Protection } from '../../base/host/index.ts';
import { isDate } from '../../base/host/realm.ts';
import type { ConnectOptions, MigrateOptions } from '../../client/index.ts';
import type { ArchiveOptions } from '../../recovery/archive/index.ts';
import type { HttpOptions } from '../http/options.ts';
import { OPTION_NAMES, rejectUnknownOptions, throwUsageError, type NodeOptions } from '../options.ts';

type Optional<Options> = { readonly [Name in keyof Options]?: Options[Name] | undefined };

/** The options of `Node.start`, except those that need the application's thread while the process exits. */
export interface EmbedNodeOptions extends Optional<
  Omit<NodeOptions, 'server' | 'dial' | 'host' | 'thread' | 'archive' | 'http'>
> {
  /** Default: `DQLITE_ARCHIVE`, which is also the default for `to`. */
  readonly archive?: string | Optional<ArchiveOptions> | undefined;
  /**
   * `address` defaults to `DQLITE_HTTP`, and `tokens` to the lines of the file in `DQLITE_HTTP_TOKEN_FILE`. Without an
   * address, the node serves no HTTP.
   */
  readonly http?: Optional<HttpOptions> | undefined;
}

/** The options of `createClient`. `servers` and the credentials apply only if no node is embedded. */
export interface EmbedClientOptions extends Omit<ConnectOptions, 'servers' | 'database' | 'dial'>, Protection {
  /** Default: `DQLITE_SERVERS`. */
  readonly servers?: readonly string[] | undefined;
}

export interface EmbedOptions {
  /** The name of the database, such as `app.db`. */
  readonly database: string;
  /** The directory of the migrations that `start` applies. A relative path starts at the working directory. */
  readonly migrations?: string | undefined;
  /**
   * If no cluster is configured, `start` runs a single node on loopback, with its data in `.dqlite` and without an archive.
   * Default false. Take the value from your framework, so that it is false in production.
   */
  readonly development?: boolean | undefined;
  /**
   * The node's options. The defaults come from `DQLITE_ADDRESS`, `DQLITE_JOIN`, `DQLITE_DIRECTORY`, `DQLITE_SECRET`,
   * `DQLITE_SECRET_FILE`, `DQLITE_ARCHIVE`, `DQLITE_S3_*` and `DQLITE_HTTP`. Without `onFailure`, the process exits with 1 if the
   * node fails.
   */
  readonly node?: EmbedNodeOptions | undefined;
  readonly client?: EmbedClientOptions | undefined;
  /** The options of `Client.migrate`. */
  readonly migrate?: MigrateOptions | undefined;
}

const OPTION_TYPES: Readonly<Record<keyof EmbedOptions, string>> = {
  database: 'string',
  migrations: 'string',
  development: 'boolean',
  node: 'object',
  client: 'object',
  migrate: 'object',
};

/** Throws DqliteError USAGE. The values of node options are checked later, because a build may have none. */
export function checkEmbedOptions(options: EmbedOptions): void {
  if (typeof options !== 'object' || options === null)
    throwUsageError('embed() requires an options object', "pass { database: 'app.db' }");
  rejectUnknownOptions(options, Object.keys(OPTION_TYPES));
  for (const [name, type] of Object.entries(OPTION_TYPES)) {
    const value: unknown = options[name as keyof EmbedOptions];
    if (value !== undefined && (typeof value !== type || value === null))
      throwUsageError(`the "${name}" option of embed() must have the type ${type}`);
  }
  const { node = {}, client = {}, migrations, migrate } = options;
  rejectUnknownOptions(node, OPTION_NAMES, 'node.');
  if ('database' in client) throwUsageError('pass "database" to embed() itself, not in "client"');
  if (migrate !== undefined && migrations === undefined)
    throwUsageError('the "migrate" option requires "migrations"', "name the directory, such as migrations: 'drizzle'");
  const unsupported = findMainThreadOption(node as Partial<NodeOptions>, client as Partial<ConnectOptions>);
  if (unsupported === undefined) return;
  throwUsageError(
    `embed() does not support ${unsupported}, because the application's thread is blocked while the process exits`,
    unsupported.endsWith('keys') ? 'use keysFile instead' : 'use Node.start and node.close() instead',
  );
}

function findMainThreadOption(node: Partial<NodeOptions>, client: Partial<ConnectOptions>): string | undefined {
  if (node.thread === false) return 'node.thread: false';
  if (client.dial !== undefined) return 'client.dial';
  const name = (['server', 'dial', 'host'] as const).find(option => node[option] !== undefined);
  if (name !== undefined) return `node.${name}`;
  const hasCallback = (location: NodeOptions['archive']): boolean =>
    typeof location === 'object' && typeof location?.keys === 'function';
  const store = (['archive', 'witness'] as const).find(option => hasCallback(node[option]));
  return store && `a callback as node.${store}.keys`;
}

/** A hot reload creates new functions and loggers, so these are not compared. */
const isIgnored = (name: string, value: unknown): boolean =>
  value === undefined || typeof value === 'function' || name === 'logger' || name === 'signal';

const isObject = (value: unknown): value is Record<string, unknown> => typeof value === 'object' && value !== null;

/** Returns the path of the first option that differs. Prototypes do not count, because each bundle or sandbox can have its own. */
export function findDifference(first: unknown, second: unknown, path = ''): string | undefined {
  if (!isObject(first) && !isObject(second)) return first === second ? undefined : path;
  const [a = {}, b = {}] = [first, second];
  if (!isObject(a) || !isObject(b)) return path;
  if (isDate(a) || isDate(b)) return Number(a) === Number(b) ? undefined : path;
  for (const name of new Set([...Object.keys(a), ...Object.keys(b)])) {
    if (isIgnored(name, a[name]) && isIgnored(name, b[name])) continue;
    const difference = findDifference(a[name], b[name], path === '' ? name : `${path}.${name}`);
    if (difference !== undefined) return difference;
  }
  return undefined;
}
