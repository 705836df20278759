/** The options of `Node.start` and their checks. The error for a wrong name or value lists what is allowed. */

import type { ArchiveOptions } from '../archive/index.ts';
import type { RoleOptions } from '../cluster/index.ts';
import { defaultEngineOptions, type EngineOptions } from '../engine/options.ts';
import {
  LOG_LEVELS,
  parseAddress,
  serverAddresses,
  type Dial,
  type Host,
  type HttpsServer,
  type Logger,
  type LogLevel,
  type Protection,
} from '../host/index.ts';
import type { HttpOptions } from '../http/options.ts';
import { DqliteError } from '../lib/errors.ts';

/** Limits of the engine. Missing ones have their defaults. */
export type PartialEngineOptions = Limits<Omit<EngineOptions, 'sqlite'>> & {
  readonly sqlite?: Limits<EngineOptions['sqlite']> | undefined;
};

type Limits<Of> = { readonly [Name in keyof Of]?: Of[Name] | undefined };

/** Only `address` and `directory` are needed. */
export interface NodeOptions extends Protection {
  // --- Most programs set some of these, and `secretFile` or `tls` ----------------------------------------------------

  /** The node's address in the cluster's configuration. Clients and other members connect to it. */
  readonly address: string;
  /** The data directory. It is created if it does not exist. */
  readonly directory: string;
  /**
   * Addresses of servers in the node's cluster. The node itself may be among them. A host name can have several IP
   * addresses, and the name of an SRV record (`_dqlite._tcp.db.example.com`) stands for its servers. With an empty
   * directory, the node joins that cluster as a new member, even if it was a member before. Without this option, it
   * founds a cluster of its own.
   */
  readonly join?: readonly string[] | undefined;
  /**
   * Writes every committed entry to an archive, from which all moments can be restored: a folder, `s3://bucket/path`, or
   * options for it (docs/operations/backup.md). Give it to all nodes.
   */
  readonly archive?: string | ArchiveOptions | undefined;
  /** Also answer HTTP, for clients of libSQL, scripts, probes and Prometheus (docs/reference/http-api.md). */
  readonly http?: HttpOptions | undefined;
  /** Receives all log records. Without it, warnings and errors go to stderr. */
  readonly logger?: Logger | undefined;
  /** The lowest level that goes to stderr if there is no `logger` (default `warn`). */
  readonly stderrLevel?: LogLevel | undefined;
  /** Called with the error when the node stops by itself. */
  readonly onFailure?: ((error: unknown) => void) | undefined;

  // --- The member in its cluster -------------------------------------------------------------------------------------

  /**
   * The node's id in its cluster. Default: the id in the directory. In an empty directory, a node with `join` takes a
   * random id, and one that founds a cluster takes 1.
   */
  readonly id?: bigint | undefined;
  /**
   * For the first start of a node that you will add to its cluster by hand. Set it only if no member ever had this id.
   * Careful: a voter that has lost its data must not be started with it, because the cluster could lose data.
   */
  readonly new?: boolean | undefined;
  /**
   * How this node gives the members their roles while it leads (docs/operations/membership.md). By default a node with
   * `join` does so. `false`: roles are changed by hand only.
   */
  readonly roles?: RoleOptions | false | undefined;
  /** A number for the place of this node. Voters are spread over as many failure domains as possible. */
  readonly failureDomain?: bigint | undefined;
  /** Of two members that could become a voter, the lighter one does (default 0). */
  readonly weight?: bigint | undefined;

  // --- Connections ---------------------------------------------------------------------------------------------------

  /**
   * The address to listen on, if it is not `address`: `host:port` or `@name`. With port 0 or `@`, the system chooses
   * one.
   */
  readonly bind?: string | undefined;
  /**
   * Until this time the node also accepts plain text, and uses it with members that do not support TLS. Then it closes
   * all connections in plain text. This allows an existing cluster to be changed to TLS member by member.
   */
  readonly plainTextUntil?: Date | undefined;
  /**
   * Allows a new node without secret and certificates to listen beyond this machine, and a node that was encrypted to
   * start without encryption. Careful: everybody who reaches it can read and write all databases.
   */
  readonly insecure?: boolean | undefined;
  /**
   * The HTTPS server of the application, which shares its port with the node (docs/guides/lxd.md). It must ask clients for
   * certificates (`requestCert: true, rejectUnauthorized: false`). The node needs the option `tls` too, and does not
   * listen itself. `address` is the address of the server.
   */
  readonly server?: HttpsServer | undefined;
  /**
   * Connects to other nodes. With this option the node does not listen. The application accepts connections on its own
   * port, and passes them to `node.accept`.
   */
  readonly dial?: Dial | undefined;

  // --- Speed ---------------------------------------------------------------------------------------------------------

  /**
   * One-way latency of the cluster's network. Sets the heartbeat interval (1.5 times) and the election timeout (15
   * times). Without this option they are 250 ms and 3 s.
   */
  readonly latencyMs?: number | undefined;
  /**
   * Whether this node, while it leads, answers reads during a lease without asking the other voters (default false).
   * Faster, but a virtual machine that is suspended and resumed then returns stale reads for up to 0.8 election
   * timeouts. Needs the same `latencyMs` on all voters, and clocks whose speeds differ by less than a fifth. Set it on
   * all nodes: voters without this option do not count for a lease. A crashed leader is then replaced after 3 to 6 s.
   */
  readonly leases?: boolean | undefined;
  /**
   * Whether the node runs in a thread of its own (default true). Then it goes on while the program computes, and the
   * program goes on while the node does. Without it, a computation that takes longer than an election timeout costs the
   * node the lead.
   */
  readonly thread?: boolean | undefined;
  /**
   * Whether nothing but this node runs on its thread (default: the same as `thread`; `dqlite-node serve` sets it). If
   * all clients and members wait for the same write, the thread then waits for the disk itself, which is faster.
   */
  readonly dedicatedThread?: boolean | undefined;

  // --- SQL -----------------------------------------------------------------------------------------------------------

  /** Log statements that take at least this long, without their parameters. By default none are. */
  readonly slowStatementMs?: number | undefined;
  /**
   * Whether a name in double quotes that is no column is a string, as in C dqlite (default true). Clients of this
   * project choose with their own option of the same name. This option is for all other clients.
   */
  readonly doubleQuotedStrings?: boolean | undefined;

  // --- Limits for memory and disk ------------------------------------------------------------------------------------

  /** Limit for the connections of clients (default 10,000). Those of members do not count. */
  readonly maxConnections?: number | undefined;
  /** Largest request in bytes (default 256 MiB). */
  readonly maxRequestBytes?: number | undefined;
  /** Bytes of requests that all connections together may hold (default 512 MiB). */
  readonly maxBufferedBytes?: number | undefined;
  readonly engine?: PartialEngineOptions | undefined;
  /** Bytes of the newest log entries kept in memory for followers that lag (default 32 MiB). */
  readonly logCacheBytes?: number | undefined;
  /**
   * Take a snapshot after this many entries, as C dqlite does; by default when the log since the last one is as large
   * as the databases, and at least 64 MiB.
   */
  readonly snapshotThreshold?: number | undefined;
  /** Entries kept on disk before a snapshot (default 20,000). */
  readonly snapshotTrailing?: number | undefined;

  // --- Tests ---------------------------------------------------------------------------------------------------------

  /** Replaces the operating system, for simulations. */
  readonly host?: Host | undefined;
}

/**
 * Half as long as in C dqlite. After two missed heartbeats a follower checks whether the leader is gone
 * (`leader-watch.ts`).
 */
const DEFAULT_HEARTBEAT_MS = 250;
const DEFAULT_ELECTION_TIMEOUT_MS = 3000;
const HEARTBEAT_PER_LATENCY = 1.5;
const ELECTION_TIMEOUT_PER_LATENCY = 15;

const MAX_TIME_MS = 3_600_000;
const MAX = Number.MAX_SAFE_INTEGER;

type Check = (name: string, value: unknown) => void;

function refuse(message: string, hint?: string): never {
  throw new DqliteError('USAGE', message, { hint });
}

function range(from: number, to: number): Check {
  return (name, value) => {
    if (Number.isSafeInteger(value) && (value as number) >= from && (value as number) <= to) return;
    refuse(`${name} is ${String(value)}, not a whole number from ${from} to ${to}`);
  };
}

function ofType(type: 'object' | 'function' | 'boolean' | 'string'): Check {
  return (name, value) => {
    if (typeof value !== type || value === null)
      refuse(`${name} is ${String(value)}, not ${type === 'object' ? 'an' : 'a'} ${type}`);
  };
}

function address(name: string, value: unknown): void {
  if (typeof value !== 'string' || value === '') refuse(`${name} is an address, such as "127.0.0.1:9001"`);
  parseAddress(value);
}

function unsigned(from: bigint): Check {
  return (name, value) => {
    if (typeof value === 'bigint' && value >= from && value < 1n << 64n) return;
    const hint = typeof value === 'number' ? `write ${value}n` : undefined;
    refuse(`${name} is ${String(value)}, not a bigint from ${from} to 2^64 - 1`, hint);
  };
}

const CHECKS: Readonly<Record<keyof NodeOptions, Check>> = {
  address,
  directory: (name, value) => {
    if (typeof value !== 'string' || value === '') refuse(`${name} is the path of the data directory`);
  },
  join: (name, value) => {
    if (!Array.isArray(value) || value.length === 0)
      refuse(`${name} is a list of addresses, such as ["10.0.0.1:9001"]`);
    for (const server of value) address(name, typeof server === 'string' ? server.trim() : server);
  },
  secret: ofType('string'),
  secretFile: ofType('string'),
  tls: ofType('object'),
  archive: (_name, value) => checkArchive(value),
  http: (_name, value) => checkHttp(value),
  logger: ofType('object'),
  stderrLevel: (name, value) => {
    if (!LOG_LEVELS.includes(value as LogLevel)) refuse(`${name} must be one of ${LOG_LEVELS.join(', ')}`);
  },
  onFailure: ofType('function'),
  id: unsigned(1n),
  new: ofType('boolean'),
  roles: (_name, value) => checkRoles(value),
  failureDomain: unsigned(0n),
  weight: unsigned(0n),
  bind: address,
  plainTextUntil: (name, value) => {
    if (!(value instanceof Date) || Number.isNaN(value.getTime())) refuse(`${name} is a Date`);
  },
  insecure: ofType('boolean'),
  server: ofType('object'),
  dial: ofType('function'),
  latencyMs: range(1, MAX_TIME_MS),
  leases: ofType('boolean'),
  thread: ofType('boolean'),
  dedicatedThread: ofType('boolean'),
  slowStatementMs: range(0, MAX_TIME_MS),
  doubleQuotedStrings: ofType('boolean'),
  maxConnections: range(1, MAX),
  maxRequestBytes: range(1, MAX),
  maxBufferedBytes: range(1, MAX),
  engine: (_name, value) => checkEngine(value),
  logCacheBytes: range(0, MAX),
  snapshotThreshold: range(0, MAX),
  snapshotTrailing: range(0, MAX),
  host: ofType('object'),
};

export const OPTION_NAMES: readonly string[] = Object.keys(CHECKS);

const NEEDED = ['address', 'directory'] as const;

/** Throws DqliteError USAGE, or CONFIGURATION for an invalid address. */
export function checkOptions(options: NodeOptions): void {
  if (typeof options !== 'object' || options === null)
    refuse('Node.start needs options', `at least ${NEEDED.join(', ')}`);
  checkNames(options, OPTION_NAMES);
  for (const [name, check] of Object.entries(CHECKS)) {
    const value = options[name as keyof NodeOptions];
    if (value !== undefined || (NEEDED as readonly string[]).includes(name)) check(name, value);
  }
  if (options.server !== undefined) {
    if (options.tls === undefined) refuse('server needs tls, the certificates by which nodes know each other');
    const other = (['dial', 'bind', 'secret', 'secretFile', 'plainTextUntil'] as const).find(
      name => options[name] !== undefined,
    );
    if (other !== undefined) refuse(`server and ${other} exclude each other`);
  }
  const listening = (['secret', 'secretFile', 'tls', 'bind'] as const).find(name => options[name] !== undefined);
  if (options.dial !== undefined && listening !== undefined) {
    refuse(`dial and ${listening} exclude each other`, 'with dial the application listens and encrypts');
  }
  if (options.thread === true && options.host !== undefined) refuse('thread and host exclude each other');
  if (options.new === true && options.join !== undefined) refuse('new and join exclude each other');
  if (options.new === true && options.id === undefined) refuse('new needs the id that the node is to be added with');
}

/**
 * Returns the options with `address`, and those of `join`, as they are dialled. With `dial` they may be names that only the
 * program understands. Throws as `checkOptions`.
 */
export function checkedOptions(options: NodeOptions): NodeOptions {
  checkOptions(options);
  const { join, dial } = options;
  const address = options.address.trim();
  return { ...options, address, join: join === undefined || dial !== undefined ? join : serverAddresses(join) };
}

const ROLE_CHECKS: Readonly<Record<keyof RoleOptions, Check>> = {
  voters: (name, value) => {
    range(1, 99)(name, value);
    if ((value as number) % 2 === 0) refuse(`${name} is ${value as number}: an odd number is as safe with one less`);
  },
  standbys: range(0, MAX),
  replaceAfterMs: range(1, MAX),
  removeAfterMs: range(1, MAX),
};

function checkRoles(value: unknown): void {
  if (value === false) return;
  ofType('object')('roles', value);
  checkNames(value as object, Object.keys(ROLE_CHECKS), 'roles.');
  for (const [name, number] of Object.entries(value as RoleOptions)) {
    if (number !== undefined) ROLE_CHECKS[name as keyof RoleOptions](`roles.${name}`, number);
  }
}

/** How this node manages the roles of members while it leads; undefined: it does not. */
export function rolesOf({ roles, join }: NodeOptions): RoleOptions | undefined {
  return roles === false ? undefined : (roles ?? (join && {}));
}

export function archiveOf({ archive }: NodeOptions): ArchiveOptions | undefined {
  return typeof archive === 'string' ? { to: archive } : archive;
}

const isClusterPrefix = (id: unknown): boolean => typeof id === 'string' && /^[\da-f]{8,32}$/.test(id);

function checkArchive(value: unknown): void {
  if (typeof value === 'string' && value !== '') return;
  if (typeof value !== 'object' || value === null)
    refuse('archive is the path of a folder, s3://bucket/path, or options');
  const { days, keys, autoRestore, ignore, ...texts } = value as ArchiveOptions;
  checkNames(
    value,
    [
      'to',
      'days',
      'autoRestore',
      'ignore',
      'endpoint',
      'region',
      'addressing',
      'keys',
      'keysFile',
      'profile',
      'tokenFile',
      'role',
      'stsEndpoint',
    ],
    'archive.',
  );
  for (const [name, text] of Object.entries(texts)) if (text !== undefined) ofType('string')(`archive.${name}`, text);
  if (texts.to === undefined || texts.to === '') refuse('archive.to is the path of a folder, or s3://bucket/path');
  if (autoRestore !== undefined) ofType('boolean')('archive.autoRestore', autoRestore);
  if (ignore !== undefined && !(Array.isArray(ignore) && ignore.every(isClusterPrefix))) {
    refuse('archive.ignore is a list of cluster identities, each with 8 to 32 hexadecimal digits');
  }
  if (days !== undefined) range(1, 36_500)('archive.days', days);
  if (
    keys !== undefined &&
    typeof keys !== 'function' &&
    !(typeof keys?.id === 'string' && typeof keys.secret === 'string')
  ) {
    refuse('archive.keys has an id and a secret, or is a function that returns them');
  }
}

/** Throws DqliteError USAGE. */
export function checkHttp(value: unknown): void {
  ofType('object')('http', value);
  const { address: listen, tokens, ...texts } = value as HttpOptions;
  address('http.address', listen);
  checkNames(texts, ['cert', 'key', 'clientCa', 'url'], 'http.');
  for (const [name, text] of Object.entries(texts)) if (text !== undefined) ofType('string')(`http.${name}`, text);
  if (tokens !== undefined && !(Array.isArray(tokens) && tokens.length > 0 && tokens.every(isToken))) {
    refuse('http.tokens is a list of texts of at least 16 characters without blanks');
  }
  if ((texts.cert === undefined) !== (texts.key === undefined)) refuse('http.cert and http.key belong together');
  if (texts.url !== undefined && !/^https?:\/\/[^/]+\/$/.test(texts.url)) {
    refuse(`http.url is ${texts.url}, not like "https://db1.example.com:8081/"`);
  }
  if (texts.clientCa !== undefined && texts.cert === undefined) refuse('http.clientCa needs http.cert and http.key');
}

/** Shorter tokens could be guessed. */
const isToken = (token: unknown): boolean => typeof token === 'string' && /^\S{16,}$/.test(token);

function checkEngine(value: unknown): void {
  ofType('object')('engine', value);
  const { sqlite = {}, ...limits } = value as PartialEngineOptions;
  checkNames(limits, Object.keys(defaultEngineOptions), 'engine.');
  checkNames(sqlite, Object.keys(defaultEngineOptions.sqlite), 'engine.sqlite.');
  for (const [name, limit] of Object.entries({ ...limits, ...sqlite })) {
    if (limit !== undefined) range(0, MAX)(`engine: ${name}`, limit);
  }
}

function checkNames(given: object, names: readonly string[], where = ''): void {
  const unknown = Object.keys(given).find(name => !names.includes(name));
  if (unknown !== undefined) refuse(`there is no option "${where}${unknown}"`, `options are ${names.join(', ')}`);
}

/** Returns all limits of the engine: the given ones, and the defaults of the others. */
export function engineOptionsOf({ sqlite = {}, ...limits }: PartialEngineOptions = {}): EngineOptions {
  const all = withDefaults({ ...limits, maxStatementMs: statementLimit(limits) }, defaultEngineOptions);
  return { ...all, sqlite: withDefaults(sqlite, defaultEngineOptions.sqlite) };
}

/** A program that lets every step run for longer than statements may take by default, wants that for all of them. */
function statementLimit({ maxStatementMs, maxStepMs }: PartialEngineOptions): number | undefined {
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
