/** The options of `Node.start` and their validation. The error for an invalid name or value lists what is allowed. */

import { isDate } from '../base/host/realm.ts';
import type { ArchiveOptions, PlaceOptions } from '../recovery/archive/index.ts';
import type { RoleOptions } from '../client/cluster/index.ts';
import { largeBufferBytes, defaultEngineOptions, type EngineOptions } from '../core/engine/options.ts';
import { absolutePath, LOG_LEVELS, parseAddress, validateServerAddresses } from '../base/host/index.ts';
import type { Dial, Host, HttpsServer, Logger, LogLevel, Protection } from '../base/host/index.ts';
import type { HttpOptions } from './http/options.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { redactUrl } from '../base/lib/redact.ts';
import { witnessLocationError } from '../base/lib/witness-location.ts';

/** Engine limits. Omitted limits keep their defaults (docs/reference/limits.md). */
export type PartialEngineOptions = Limits<Omit<EngineOptions, 'sqlite'>> & {
  readonly sqlite?: Limits<EngineOptions['sqlite']> | undefined;
};

type Limits<Of> = { readonly [Name in keyof Of]?: Of[Name] | undefined };

/** Only `address` and `directory` are required. */
export interface NodeOptions extends Protection {
  // --- Most programs set some of these, and `secretFile` or `tls` ----------------------------------------------------

  /** The node's address in the cluster's configuration. Clients and other members connect to it. */
  readonly address: string;
  /** The data directory. It is created if it does not exist. */
  readonly directory: string;
  /**
   * The addresses of the cluster's nodes, which may include this one. A host name can resolve to several IP addresses,
   * and an SRV name (`_dqlite._tcp.db.example.com`) expands to its targets. A node with an empty directory joins as a
   * new member, even if it was a member before. Without this option, it bootstraps a new cluster. A node that lists
   * no other node, and has no `id`, cannot be one of several members.
   */
  readonly join?: readonly string[] | undefined;
  /**
   * Archives every commit for point-in-time recovery. Pass a directory, `s3://bucket/path` or an options object
   * (docs/operations/backup.md). Set it on all nodes.
   */
  readonly archive?: string | ArchiveOptions | undefined;
  /**
   * Gives a cluster of two nodes automatic failover (docs/guides/two-machines.md). Pass `s3://bucket/path`, a shared
   * directory or an options object. Without S3 options, those of `archive` apply. Set it on both nodes. Once
   * `Cluster.setWitness` has been used, its setting overrides this location.
   */
  readonly witness?: string | PlaceOptions | undefined;
  /** Enables the HTTP API, health checks and Prometheus metrics (docs/reference/http-api.md). */
  readonly http?: HttpOptions | undefined;
  /** Receives all log records. Without it, warnings and errors go to stderr. */
  readonly logger?: Logger | undefined;
  /** The lowest level that goes to stderr if there is no `logger` (default `warn`). */
  readonly stderrLevel?: LogLevel | undefined;
  /** Called if the node stops because of an error. */
  readonly onFailure?: ((error: unknown) => void) | undefined;

  // --- The member in its cluster -------------------------------------------------------------------------------------

  /**
   * The node id. The default is the id stored in the directory. With an empty directory, a joining node picks a random
   * id, and a bootstrapping node uses 1.
   */
  readonly id?: bigint | undefined;
  /**
   * Set this on the first start of a node that you will add to the cluster manually, and only if no member has ever had
   * its id. Never set it on a voter that has lost its data, because the cluster could then lose acknowledged writes.
   */
  readonly new?: boolean | undefined;
  /**
   * How this node assigns roles while it is the leader (docs/operations/running-a-cluster.md). Enabled by default if `join` is
   * set. With `false`, roles change only manually.
   */
  readonly roles?: RoleOptions | false | undefined;
  /** A number that identifies this node's rack or zone. Voters are spread over as many failure domains as possible. */
  readonly failureDomain?: bigint | undefined;
  /** Members with a lower weight are preferred as voters. Default 0. */
  readonly weight?: bigint | undefined;

  // --- Connections ---------------------------------------------------------------------------------------------------

  /** The address to listen on, if it differs from `address`: `host:port` or `@name`. Port 0 or `@` picks a free one. */
  readonly bind?: string | undefined;
  /**
   * Until this time, the node also accepts unencrypted connections, and uses them with members that do not support TLS.
   * At the deadline it closes those connections. This lets you enable TLS in a running cluster one node at a time.
   */
  readonly plainTextUntil?: Date | undefined;
  /**
   * Allows a node without a secret or certificates to listen on a non-loopback address, and a previously encrypted
   * node to start without encryption. Anyone who can reach the node can then read and write all databases.
   */
  readonly insecure?: boolean | undefined;
  /**
   * An HTTPS server whose port the node shares instead of listening itself (docs/reference/embed.md). The server must
   * request client certificates (`requestCert: true, rejectUnauthorized: false`). Also set `tls`, and set `address` to
   * the server's address.
   */
  readonly server?: HttpsServer | undefined;
  /**
   * Opens connections to other nodes. With this option the node does not listen. The application accepts connections
   * and passes them to `node.accept`.
   */
  readonly dial?: Dial | undefined;

  // --- Speed ---------------------------------------------------------------------------------------------------------

  /**
   * The one-way network latency between nodes. The heartbeat interval is 1.5 times this value, and the election timeout
   * is 15 times this value. By default, the heartbeat interval is 250 ms and the election timeout is 3 s.
   */
  readonly latencyMs?: number | undefined;
  /**
   * Whether the leader serves reads under a lease, without a quorum check. Default false. Reads are faster, but a
   * suspended and resumed virtual machine can return stale reads for up to 0.8 election timeouts, and failover takes 3
   * to 6 s. Set it on all nodes. All voters need the same `latencyMs`, and clock rates that differ by less than 20%.
   */
  readonly leases?: boolean | undefined;
  /**
   * Whether the node runs in a worker thread. Default true. If false, blocking the event loop for longer than an
   * election timeout makes the node lose leadership.
   */
  readonly thread?: boolean | undefined;
  /**
   * Whether no other code runs in the node's thread. Defaults to the value of `thread`; `dqlite-node serve` enables it.
   * The node may then sync with a blocking call, which is faster. On the main thread, only a sole voter without readers does.
   */
  readonly dedicatedThread?: boolean | undefined;

  // --- SQL -----------------------------------------------------------------------------------------------------------

  /** Logs statements that take at least this long, without their parameters. Off by default. */
  readonly slowStatementMs?: number | undefined;
  /**
   * Whether a double-quoted name that matches no column is a string literal, as in C dqlite. Default true. This applies
   * to third-party clients; this package's client has its own option.
   */
  readonly doubleQuotedStrings?: boolean | undefined;

  // --- Limits for memory and disk ------------------------------------------------------------------------------------

  /**
   * The maximum number of client connections. Default 10,000. Connections between members do not count. A reserve of up to 256
   * more admits identities that have fewer than 8.
   */
  readonly maxConnections?: number | undefined;
  /** The maximum request size in bytes. Default 256 MiB. */
  readonly maxRequestBytes?: number | undefined;
  /** The maximum size of buffered requests across all connections, in bytes. Default 512 MiB. */
  readonly maxBufferedBytes?: number | undefined;
  readonly engine?: PartialEngineOptions | undefined;
  /** Bytes of recent log entries cached in memory for lagging followers. Default 1/32 of the memory budget, between 16 and 32 MiB. */
  readonly logCacheBytes?: number | undefined;
  /** Takes a snapshot after this many entries, as C dqlite does. In any case, a snapshot is taken when the log has grown by 64 MiB. */
  readonly snapshotThreshold?: number | undefined;
  /** The number of log entries kept on disk from before the latest snapshot. Default 20,000. */
  readonly snapshotTrailing?: number | undefined;
  /** The application of `dqlite-node run`, which `status` then expects to run. @internal */
  readonly supervisedApplication?: string | undefined;
  /** Set by `dqlite-node serve`, whose process runs no application. @internal */
  readonly isStandalone?: boolean | undefined;
  /** Set by `embed`, so that the node's thread names its variables in hints. @internal */
  readonly isEmbedded?: boolean | undefined;
  /** Set if `server` was given without `tls.memberCa`. @internal */
  readonly serverHasNoMemberCa?: boolean | undefined;

  // --- Tests ---------------------------------------------------------------------------------------------------------

  /** Replaces the operating system, for simulations. @internal */
  readonly host?: Host | undefined;
}

/** Half of C dqlite's heartbeat interval. After two missed heartbeats, a follower probes the leader (`leader-monitor.ts`). */
const DEFAULT_HEARTBEAT_MS = 250;
const DEFAULT_ELECTION_TIMEOUT_MS = 3000;
const HEARTBEAT_PER_LATENCY = 1.5;
const ELECTION_TIMEOUT_PER_LATENCY = 15;

/** Valid option ranges, shared with the command line. */
export const NODE_OPTION_RANGES = {
  latencyMs: [1, 3_600_000],
  slowStatementMs: [0, 3_600_000],
  voters: [1, 99],
  archiveDays: [1, 36_500],
} as const;
const MAX_INTEGER = Number.MAX_SAFE_INTEGER;

type OptionCheck = (name: string, value: unknown) => void;

export function throwUsageError(message: string, hint?: string): never {
  throw new DqliteError('USAGE', message, { hint });
}

function rangeCheck(from: number, to: number): OptionCheck {
  return (name, value) => {
    if (Number.isSafeInteger(value) && (value as number) >= from && (value as number) <= to) return;
    throwUsageError(`${name} must be an integer from ${from} to ${to}, not ${String(value)}`);
  };
}

const withArticle = (type: string): string => `${type === 'object' ? 'an' : 'a'} ${type}`;

function typeCheck(type: 'object' | 'function' | 'boolean' | 'string'): OptionCheck {
  return (name, value) => {
    if (typeof value === type && value !== null) return;
    // A string or a Buffer of the wrong type may be a credential.
    const mayBeCredential = type !== 'boolean' && value !== null && ['string', 'object'].includes(typeof value);
    const given = mayBeCredential ? withArticle(typeof value) : String(value);
    throwUsageError(`${name} must be ${withArticle(type)}, not ${given}`);
  };
}

function checkAddressOption(name: string, value: unknown): void {
  if (typeof value !== 'string' || value === '')
    throwUsageError(`${name} must be an address, such as "127.0.0.1:9001"`);
  parseAddress(value);
}

function uint64Check(from: bigint): OptionCheck {
  return (name, value) => {
    if (typeof value === 'bigint' && value >= from && value < 1n << 64n) return;
    const hint = typeof value === 'number' ? `use a bigint literal: ${value}n` : undefined;
    throwUsageError(`${name} must be a bigint from ${from} to 2^64 - 1, not ${String(value)}`, hint);
  };
}

const OPTION_CHECKS: Readonly<Record<keyof NodeOptions, OptionCheck>> = {
  address: checkAddressOption,
  directory: (name, value) => {
    if (typeof value !== 'string' || value === '') throwUsageError(`${name} must be the path of the data directory`);
  },
  join: (name, value) => {
    if (!Array.isArray(value) || value.length === 0)
      throwUsageError(`${name} must be an array of addresses, such as ["10.0.0.1:9001"]`);
    for (const server of value) checkAddressOption(name, typeof server === 'string' ? server.trim() : server);
  },
  secret: typeCheck('string'),
  secretFile: typeCheck('string'),
  tls: typeCheck('object'),
  archive: (_name, value) => checkArchiveOption(value),
  witness: (_name, value) => checkWitness(value),
  http: (_name, value) => checkHttp(value),
  logger: typeCheck('object'),
  stderrLevel: (name, value) => {
    if (!LOG_LEVELS.includes(value as LogLevel)) throwUsageError(`${name} must be one of ${LOG_LEVELS.join(', ')}`);
  },
  onFailure: typeCheck('function'),
  id: uint64Check(1n),
  new: typeCheck('boolean'),
  roles: (_name, value) => checkRoles(value),
  failureDomain: uint64Check(0n),
  weight: uint64Check(0n),
  bind: checkAddressOption,
  plainTextUntil: (name, value) => {
    if (!isDate(value) || Number.isNaN(value.getTime())) throwUsageError(`${name} must be a Date`);
  },
  insecure: typeCheck('boolean'),
  server: typeCheck('object'),
  dial: typeCheck('function'),
  latencyMs: rangeCheck(...NODE_OPTION_RANGES.latencyMs),
  leases: typeCheck('boolean'),
  thread: typeCheck('boolean'),
  dedicatedThread: typeCheck('boolean'),
  slowStatementMs: rangeCheck(...NODE_OPTION_RANGES.slowStatementMs),
  doubleQuotedStrings: typeCheck('boolean'),
  maxConnections: rangeCheck(1, MAX_INTEGER),
  maxRequestBytes: rangeCheck(1, MAX_INTEGER),
  maxBufferedBytes: rangeCheck(1, MAX_INTEGER),
  engine: (_name, value) => checkEngine(value),
  logCacheBytes: rangeCheck(0, MAX_INTEGER),
  snapshotThreshold: rangeCheck(0, MAX_INTEGER),
  snapshotTrailing: rangeCheck(0, MAX_INTEGER),
  supervisedApplication: typeCheck('string'),
  isStandalone: typeCheck('boolean'),
  isEmbedded: typeCheck('boolean'),
  serverHasNoMemberCa: typeCheck('boolean'),
  host: typeCheck('object'),
};

export const OPTION_NAMES: readonly string[] = Object.keys(OPTION_CHECKS);

const REQUIRED_OPTIONS = ['address', 'directory'] as const;

/** Validates the options. Throws DqliteError USAGE, or CONFIGURATION for an invalid address. */
export function checkOptions(options: NodeOptions): void {
  if (typeof options !== 'object' || options === null)
    throwUsageError('Node.start requires an options object', `the required options are ${REQUIRED_OPTIONS.join(', ')}`);
  rejectUnknownOptions(options, OPTION_NAMES);
  for (const [name, check] of Object.entries(OPTION_CHECKS)) {
    const value = options[name as keyof NodeOptions];
    if (value !== undefined || (REQUIRED_OPTIONS as readonly string[]).includes(name)) check(name, value);
  }
  if (options.server !== undefined) {
    if (options.tls === undefined)
      throwUsageError('the "server" option requires "tls": nodes authenticate each other with certificates');
    const other = (['dial', 'bind', 'secret', 'secretFile', 'plainTextUntil'] as const).find(
      name => options[name] !== undefined,
    );
    if (other !== undefined) throwUsageError(`the options "server" and "${other}" are mutually exclusive`);
  }
  const listening = (['secret', 'secretFile', 'tls', 'bind'] as const).find(name => options[name] !== undefined);
  if (options.dial !== undefined && listening !== undefined) {
    throwUsageError(
      `the options "dial" and "${listening}" are mutually exclusive`,
      'with dial, the application handles listening and encryption',
    );
  }
  if (options.thread === true && options.host !== undefined)
    throwUsageError('the options "thread" and "host" are mutually exclusive');
  if (options.new === true && options.join !== undefined)
    throwUsageError('the options "new" and "join" are mutually exclusive');
  if (options.new === true && options.id === undefined)
    throwUsageError('the "new" option requires "id": specify the id that you will add to the cluster');
}

/**
 * Validates the options, and returns them with `address` and `join` normalized. With `dial`, `join` is left as is, because
 * only the application understands its names. Throws like `checkOptions`.
 */
export function normalizeOptions(options: NodeOptions): NodeOptions {
  checkOptions(options);
  const { join, dial } = options;
  const address = options.address.trim();
  return { ...options, address, join: join === undefined || dial !== undefined ? join : validateServerAddresses(join) };
}

const ROLE_CHECKS: Readonly<Record<keyof RoleOptions, OptionCheck>> = {
  voters: (name, value) => {
    rangeCheck(...NODE_OPTION_RANGES.voters)(name, value);
    if ((value as number) % 2 === 0)
      throwUsageError(`${name} must be odd, not ${value as number}: an even number adds no fault tolerance`);
  },
  standbys: rangeCheck(0, MAX_INTEGER),
  replaceAfterMs: rangeCheck(1, MAX_INTEGER),
  removeAfterMs: rangeCheck(1, MAX_INTEGER),
};

function checkRoles(value: unknown): void {
  if (value === false) return;
  typeCheck('object')('roles', value);
  rejectUnknownOptions(value as object, Object.keys(ROLE_CHECKS), 'roles.');
  for (const [name, number] of Object.entries(value as RoleOptions)) {
    if (number !== undefined) ROLE_CHECKS[name as keyof RoleOptions](`roles.${name}`, number);
  }
}

/** Returns the role management options that apply while this node leads, or undefined if it does not manage roles. */
export function rolesOf({ roles, join }: NodeOptions): RoleOptions | undefined {
  return roles === false ? undefined : (roles ?? (join && {}));
}

export function archiveOf({ archive }: Pick<NodeOptions, 'archive'>): ArchiveOptions | undefined {
  return typeof archive === 'string' ? { to: archive } : archive;
}

export function witnessOf({ witness }: Pick<NodeOptions, 'witness'>): PlaceOptions | undefined {
  return typeof witness === 'string' ? { to: witness } : witness;
}

export const isClusterPrefix = (id: unknown): boolean => typeof id === 'string' && /^[\da-f]{8,32}$/.test(id);

const S3_OPTION_NAMES = [
  'endpoint',
  'region',
  'addressing',
  'keys',
  'keysFile',
  'profile',
  'tokenFile',
  'role',
  'stsEndpoint',
];

/** Checks a location and its S3 options. `others` names further allowed options, which the caller checks. */
function checkLocation(option: string, value: unknown, others: readonly string[] = []): void {
  if (typeof value === 'string' && value !== '') return;
  if (typeof value !== 'object' || value === null)
    throwUsageError(`${option} must be a directory path, s3://bucket/path, or an options object`);
  rejectUnknownOptions(value, ['to', ...others, ...S3_OPTION_NAMES], `${option}.`);
  const { keys, ...texts } = value as PlaceOptions;
  for (const [name, text] of Object.entries(texts)) {
    if (text !== undefined && !others.includes(name)) typeCheck('string')(`${option}.${name}`, text);
  }
  if (texts.to === undefined || texts.to === '')
    throwUsageError(`${option}.to must be a directory path or s3://bucket/path`);
  if (
    keys !== undefined &&
    typeof keys !== 'function' &&
    !(typeof keys?.id === 'string' && typeof keys.secret === 'string')
  ) {
    throwUsageError(`${option}.keys must have an id and a secret, or be a function that returns them`);
  }
}

function checkArchiveOption(value: unknown): void {
  checkLocation('archive', value, ['days', 'autoRestore', 'ignore']);
  if (typeof value === 'string') return;
  const { days, autoRestore, ignore } = value as ArchiveOptions;
  if (autoRestore !== undefined) typeCheck('boolean')('archive.autoRestore', autoRestore);
  if (ignore !== undefined && !(Array.isArray(ignore) && ignore.every(isClusterPrefix))) {
    throwUsageError('archive.ignore must be a list of cluster IDs, each with 8 to 32 hexadecimal digits');
  }
  if (days !== undefined) rangeCheck(...NODE_OPTION_RANGES.archiveDays)('archive.days', days);
}

function checkWitness(value: unknown): void {
  checkLocation('witness', value);
  const { to } = witnessOf({ witness: value as NodeOptions['witness'] })!;
  // Accept a relative path by resolving it. Do not resolve a mistyped URL, which must not become a local directory.
  const error = witnessLocationError(/^\w{2,}:/.test(to) ? to : absolutePath(to));
  if (error !== undefined) throwUsageError(error);
}

/** Validates the `http` option. Throws DqliteError USAGE. */
export function checkHttp(value: unknown): void {
  typeCheck('object')('http', value);
  const { address: listen, tokens, ...texts } = value as HttpOptions;
  checkAddressOption('http.address', listen);
  rejectUnknownOptions(texts, ['cert', 'key', 'clientCa', 'url'], 'http.');
  for (const [name, text] of Object.entries(texts)) if (text !== undefined) typeCheck('string')(`http.${name}`, text);
  if (tokens !== undefined && !(Array.isArray(tokens) && tokens.length > 0 && tokens.every(isHttpToken))) {
    throwUsageError('http.tokens must be an array of strings of at least 16 characters without whitespace');
  }
  if ((texts.cert === undefined) !== (texts.key === undefined))
    throwUsageError('http.cert and http.key must be set together');
  if (texts.url !== undefined && !/^https?:\/\/[^/]+\/$/.test(texts.url)) {
    throwUsageError(`http.url must be a URL such as "https://db1.example.com:8081/", not ${redactUrl(texts.url)}`);
  }
  if (texts.clientCa !== undefined && texts.cert === undefined)
    throwUsageError('http.clientCa requires http.cert and http.key');
}

/** A token needs at least 16 characters, because a shorter one could be guessed. */
export const isHttpToken = (token: unknown): boolean => typeof token === 'string' && /^\S{16,}$/.test(token);

const UNLIMITED_BY_DEFAULT = new Set(['maxVacuumBytes', 'maxTransactionBytes']);

function checkEngine(value: unknown): void {
  typeCheck('object')('engine', value);
  const { sqlite = {}, ...limits } = value as PartialEngineOptions;
  rejectUnknownOptions(limits, Object.keys(defaultEngineOptions), 'engine.');
  rejectUnknownOptions(sqlite, Object.keys(defaultEngineOptions.sqlite), 'engine.sqlite.');
  for (const [name, limit] of Object.entries({ ...limits, ...sqlite })) {
    const isUnlimited = limit === Infinity && UNLIMITED_BY_DEFAULT.has(name);
    if (limit !== undefined && !isUnlimited) rangeCheck(0, MAX_INTEGER)(`engine: ${name}`, limit);
  }
}

export function rejectUnknownOptions(given: object, names: readonly string[], where = ''): void {
  const unknown = Object.keys(given).find(name => !names.includes(name));
  if (unknown !== undefined)
    throwUsageError(`unknown option "${where}${unknown}"`, `valid options are ${names.join(', ')}`);
}

/** The default memory budget, as a fraction of the machine's or container's memory. */
const MEMORY_BUDGET_FRACTION = 0.8;
/** The memory that a busy node needs in addition to its page cache. */
const BASE_MEMORY_BYTES = 512 * 2 ** 20;
const MIN_CACHE_BYTES = 16 * 2 ** 20;

function limitsForMemory(memoryBytes: number): Partial<EngineOptions> {
  const bufferBytes = largeBufferBytes({ maxMemoryBytes: memoryBytes });
  return {
    spillBytes: bufferBytes,
    tempSpillBytes: bufferBytes,
    cacheBytes: Math.floor(Math.max(MIN_CACHE_BYTES, (memoryBytes - BASE_MEMORY_BYTES) / 2)),
    maxOldVersionBytes: Math.floor(Math.min(defaultEngineOptions.maxOldVersionBytes, memoryBytes / 4)),
  };
}

/** Returns all engine limits: the given ones, plus defaults that are scaled to `usableBytes` of memory. */
export function engineOptionsOf(given: PartialEngineOptions = {}, usableBytes?: number): EngineOptions {
  const { sqlite = {}, ...limits } = given;
  const memoryBytes = limits.maxMemoryBytes || (usableBytes && usableBytes * MEMORY_BUDGET_FRACTION);
  const defaults = { ...defaultEngineOptions, ...(memoryBytes ? limitsForMemory(memoryBytes) : {}) };
  const maxMemoryBytes = Math.floor(memoryBytes ?? 0);
  const all = withDefaults({ ...limits, maxMemoryBytes, maxStatementMs: statementLimitMs(limits) }, defaults);
  const spool = limits.maxSpoolBytes === undefined ? {} : { hasExplicitSpoolLimit: true };
  return { ...all, ...spool, sqlite: withDefaults(sqlite, defaultEngineOptions.sqlite) };
}

/** Returns `maxStatementMs`. If it is unset, a `maxStepMs` that is 0 or above the default statement limit applies instead. */
function statementLimitMs({ maxStatementMs, maxStepMs }: PartialEngineOptions): number | undefined {
  if (maxStatementMs !== undefined || maxStepMs === undefined) return maxStatementMs;
  return maxStepMs === 0 || maxStepMs > defaultEngineOptions.maxStatementMs ? maxStepMs : undefined;
}

function withDefaults<T extends object>(given: object, defaults: T): T {
  return { ...defaults, ...Object.fromEntries(Object.entries(given).filter(([, value]) => value !== undefined)) };
}

export function timingOf({ latencyMs }: NodeOptions): { heartbeatMs: number; electionTimeoutMs: number } {
  return latencyMs === undefined
    ? { heartbeatMs: DEFAULT_HEARTBEAT_MS, electionTimeoutMs: DEFAULT_ELECTION_TIMEOUT_MS }
    : { heartbeatMs: latencyMs * HEARTBEAT_PER_LATENCY, electionTimeoutMs: latencyMs * ELECTION_TIMEOUT_PER_LATENCY };
}
