/** The options of `serve` and `run` that configure the node. */

import { readCredentialFile, isSrvName, LOG_LEVELS, parseAddress } from '../base/host/index.ts';
import type { CredentialReader, Logger, LogLevel } from '../base/host/index.ts';
import { hasEmptyEntry } from '../base/lib/environment.ts';
import type { NodeOptions } from '../node/index.ts';
import { isClusterPrefix, NODE_OPTION_RANGES } from '../node/options.ts';
import { archiveVariableOf, httpTokenFileOf, protectionOf } from '../node/startup/environment.ts';
import { ignoredVariableWarnings, type UnusedVariables } from '../node/startup/ignored-variables.ts';
import { readTokens } from '../node/startup/token-file.ts';
import { archiveLocationOf, S3_OPTIONS } from './archive-options.ts';
import { addressOption, checkMemberAddress, serversOption, TLS_OPTIONS } from './connection-options.ts';
import type { CredentialValues } from './connection-options.ts';
import { readVariables } from './environment.ts';
import {
  checkDependentOptions,
  choice,
  duration,
  flag,
  integer,
  customOption,
  repeated,
  section,
  size,
  text,
  type OptionTable,
  type OptionValues,
} from './options.ts';
import { idOption, requiredOption, timeOption, UsageError } from './usage.ts';

const uint64Option = (min: bigint) => customOption('N', (name, value) => idOption(name, value, min));
const timeLimitOption = duration(0, 3_600_000);
const downtimeOption = duration(1, 12_000 * 86_400);

const NODE_SECTION = section('Node', {
  address: text('HOST:PORT')`address that clients and other nodes use to reach this node`,
  dir: text('PATH')`data directory, compatible with C dqlite`,
  join: repeated('HOST:PORT,...')`addresses of the cluster's nodes, which may include this one. Pass it at every start,
    so that a node with a lost or damaged directory rejoins and copies the data. A host name or an SRV record
    (_dqlite._tcp.NAME) can resolve to several nodes. Without --join, a node with an empty directory bootstraps a
    single-node cluster, which accepts no members unless it has an --id`,
  bind: text('ADDRESS')`address to listen on: host:port or @abstract-name (default: --address). Port 0 or a bare @
    selects an unused address`,
  id: uint64Option(1n)`node id (default: the id stored in the directory; a new node generates one)`,
  new: flag`wait to be added with "cluster add". Use it only for the first start, with an --id that has never been used.
    Do not put it in a systemd unit file: restarting a wiped node with --new can lose committed data`,
});

const SECURITY_SECTION = section('Security (see docs/operations/security.md)', {
  'secret-file': text('FILE')`cluster secret from "dqlite-node secret": encrypts all connections and authenticates nodes
    and clients (or DQLITE_SECRET_FILE; DQLITE_SECRET holds the contents instead of a path)`,
  ...TLS_OPTIONS,
  'tls-member-ca': text('FILE')`CA that issues node certificates (default: any accepted certificate can act as a node)`,
  'plain-text-until': customOption('TIME', timeOption)`also accept unencrypted connections until this time
    (2026-12-31T12:00Z), to enable TLS on a running cluster`,
  insecure: flag`run without a secret, even on a non-loopback address or if the node previously used a secret. Anyone
    who can reach the node can read and write`,
});

const HTTP_SECTION = section('HTTP (see docs/reference/http-api.md)', {
  http: text('HOST:PORT')`serve the HTTP API (JSON and libSQL), the web console, health checks and metrics`,
  'http-token-file': text('FILE')`accepted bearer tokens, one per line, at least 16 characters each (or
    DQLITE_HTTP_TOKEN_FILE). Without authentication, --http must be a loopback address, and a node with a secret
    serves only health checks and metrics`,
  'http-cert': text('FILE')`serve HTTPS with this PEM certificate`,
  'http-key': text('FILE')`private key for --http-cert`,
  'http-client-ca': text('FILE')`accept client certificates issued by this CA instead of a token`,
  'http-url': text('URL')`public URL of this node, which clients use to stay on it during a transaction`,
});

const BACKUP_SECTION = section('Backup (use the same options on all nodes; see docs/operations/backup.md)', {
  archive: text('LOCATION')`archive every commit to a directory or s3://bucket/path, for point-in-time recovery (or
    DQLITE_ARCHIVE)`,
  'no-archive': flag`ignore DQLITE_ARCHIVE. Use it for a restored or copied directory while the original cluster exists`,
  'archive-days': duration(...NODE_OPTION_RANGES.archiveDays)`how long to keep restore points (default: 30d)`,
  'auto-restore': flag`if all nodes are empty and the archive holds their data, restore it. Without this option, the
    nodes refuse to bootstrap in that case. With it, writes that an old node accepts after the restore are lost
    (docs/operations/disaster-recovery.md)`,
  'archive-ignore': text('ID,...')`archived clusters to ignore: they do not block a bootstrap and are not restored`,
});

const WITNESS_SECTION = section('Two machines (see docs/guides/two-machines.md)', {
  witness: text('LOCATION')`s3://bucket/path or a shared directory that decides which of two voters continues when the
    other is lost. Use it on both nodes. A setting made with "cluster witness" overrides it`,
});

const ROLES_SECTION = section(
  "Roles (the leader's options apply, so set the same ones on all nodes; see docs/operations/running-a-cluster.md)",
  {
    voters: integer(...NODE_OPTION_RANGES.voters)`number of voting members (default: 3)`,
    standbys: integer(0, 99)`number of non-voting members that replicate all data (default: 3)`,
    'replace-after-seconds': downtimeOption`how long a member can be down before its role is reassigned (default: 60s)`,
    'remove-after-seconds': downtimeOption`how long a replaced member can be down before it is removed (default: never)`,
    'manual-roles': flag`turn off automatic role management; use "cluster assign" instead`,
    'failure-domain': uint64Option(0n)`this node's rack or zone: voters are spread across as many domains as possible`,
    weight: uint64Option(0n)`this node's weight: nodes with a lower weight are promoted first (default: 0)`,
  },
);

const REPLICATION_SECTION = section('Replication', {
  'latency-ms': duration(
    ...NODE_OPTION_RANGES.latencyMs,
  )`network latency between nodes, 1ms to 1h; determines the heartbeat and
    election timeout`,
  leases: flag`serve reads without contacting the other voters, for up to 0.8 election timeouts. Faster, but reads can
    be stale after the machine is suspended and resumed, and failover takes 3s to 6s. Takes effect only if a majority
    of the nodes use --leases`,
  'snapshot-threshold': integer(1)`also take a snapshot every N log entries (default: only after 64MiB of log)`,
  'snapshot-trailing': integer(4)`number of log entries to keep on disk after a snapshot is taken (default: 20000)`,
});

const LIMITS_SECTION = section('Limits', {
  'busy-timeout-ms': timeLimitOption`how long a write waits for another client's transaction (default: 5s)`,
  'max-statement-ms': timeLimitOption`time limit for a statement on a worker thread, where slow reads, writes and transactions
    run without blocking other clients (default: 60s, or --max-step-ms if that is longer; 0: no limit). VACUUM and
    schema changes have no limit, unless you set one below 60s`,
  'max-step-ms': timeLimitOption`time limit for one step of a statement that cannot move to such a thread, and blocks all
    clients (default: 2s; 0: no limit)`,
  'max-database-bytes': size`total size of all databases. Above it, writes that need more space fail, but DELETE and
    VACUUM still work (default: limited by the disk only)`,
  'max-memory-bytes': size`memory budget, from which the node derives its cache sizes (default: 80% of the memory of the
    machine, container or systemd unit)`,
  'max-open-databases': integer(1)`recently used databases that keep their parsed schema and caches; others are opened
    on demand (default: 256, but at most one per 4MiB of --max-memory-bytes)`,
  'max-prepared-bytes': size`total size of the SQL of all prepared statements (default: 64MiB)`,
  'max-schema-bytes': size`memory for one database's schema. Above it, CREATE statements fail (default: 16MiB)`,
  'max-triggers': integer(0)`table changes that one statement may cause through triggers and foreign keys
    (default: 1000)`,
  'max-unread-bytes': size`total size of responses that clients have not read yet (default: 256MiB)`,
  'sqlite-heap-bytes': size`SQLite heap, shared by all databases (default: 1GiB)`,
});

const SQL_SECTION = section('SQL and logging', {
  'no-double-quoted-strings': flag`for third-party clients, reject a double-quoted name that is not a column instead of
    treating it as a string`,
  'slow-query-ms': duration(
    ...NODE_OPTION_RANGES.slowStatementMs,
  )`log statements that take at least this long, without their
    parameters`,
  'log-level': choice('LEVEL', LOG_LEVELS)`${LOG_LEVELS.join(', ')} (default: info); the log goes to stderr`,
});

const ALL_OPTIONS = {
  ...NODE_SECTION,
  ...SECURITY_SECTION,
  ...HTTP_SECTION,
  ...BACKUP_SECTION,
  ...WITNESS_SECTION,
  ...S3_OPTIONS,
  ...ROLES_SECTION,
  ...REPLICATION_SECTION,
  ...LIMITS_SECTION,
  ...SQL_SECTION,
};
type AllValues = OptionValues<typeof ALL_OPTIONS>;

/** The node flags that `serve` and `run` read directly. Only this module reads the others. */
export interface NodeValues extends CredentialValues {
  readonly address?: string | undefined;
  readonly dir?: string | undefined;
  readonly join?: string[] | undefined;
  readonly insecure?: boolean | undefined;
  readonly http?: string | undefined;
  readonly 'http-token-file'?: string | undefined;
  readonly 'log-level'?: LogLevel | undefined;
}

export const NODE_OPTIONS: OptionTable<Omit<NodeValues, 'secret'>> = ALL_OPTIONS;

/** Fills in the secret, the HTTP token file and the archive from the environment. Throws UsageError. */
export function withNodeVariables<Values extends NodeValues>(given: Values): Values {
  const values: AllValues = given;
  const { insecure } = values;
  const hasCertificates = Object.keys(values).some(name => name.startsWith('tls-'));
  const { secret, secretFile } =
    readVariables(env => protectionOf({ secretFile: values['secret-file'], insecure }, hasCertificates ? {} : env)) ??
    {};
  const http = values.http === undefined ? undefined : { address: values.http, clientCa: values['http-client-ca'] };
  const tokenFile = values['http-token-file'] ?? readVariables(env => httpTokenFileOf({ http, insecure }, env));
  if (values['no-archive'] && values.archive !== undefined)
    throw new UsageError('--no-archive cannot be combined with --archive');
  const archive = values['no-archive'] ? undefined : (values.archive ?? readVariables(archiveVariableOf));
  return { ...given, secret, 'secret-file': secretFile, 'http-token-file': tokenFile, archive };
}

/** Warns of the variables that neither `serve` nor `run` reads, and of `others`. */
export function warnOfIgnoredVariables(values: NodeValues, logger: Logger, others: UnusedVariables): void {
  const unused = {
    DQLITE_INSECURE: values.insecure !== true && 'pass --insecure',
    DQLITE_HTTP: values.http === undefined && 'pass --http',
    ...others,
  };
  for (const warning of ignoredVariableWarnings(unused, process.env)) logger.warn({}, warning);
}

/** Returns the node options, except for the secret and certificates. Throws UsageError. */
export function nodeOptionsOf(given: NodeValues, logger: Logger): NodeOptions {
  const values: AllValues = given;
  const address = requiredOption('address', values.address).trim();
  const directory = requiredOption('dir', values.dir);
  const bind = values.bind === undefined ? undefined : addressOption(values.bind, '--bind');
  // Reject an invalid address before the data directory is created.
  if (bind === undefined) checkMemberAddress(address, '--address');
  const join = values.join && serversOption(values.join, '--join');
  if (values.join?.some(hasEmptyEntry) === true)
    throw new UsageError('--join has an empty entry: add the missing address, or remove the extra comma');
  if (values.new && join !== undefined) throw new UsageError('--new cannot be combined with --join');
  checkDependentOptions(values, 'id', ['new']);
  warnOfMissingPort('--address', address, logger);
  for (const server of join ?? []) if (!isSrvName(server)) warnOfMissingPort('--join', server, logger);
  if (values.witness === '') throw new UsageError('--witness requires a shared directory or an s3:// URL');
  return {
    id: values.id,
    address,
    directory,
    join,
    new: values.new,
    plainTextUntil: values['plain-text-until'],
    insecure: values.insecure,
    bind,
    http: httpOptionsOf(values),
    archive: archiveOptionsOf(values),
    witness: values.witness && archiveLocationOf(values.witness, values),
    slowStatementMs: values['slow-query-ms'],
    logger,
    latencyMs: values['latency-ms'],
    leases: values.leases === true,
    // The process runs only the node, so the node can use the main thread.
    thread: false,
    dedicatedThread: true,
    snapshotThreshold: values['snapshot-threshold'],
    snapshotTrailing: values['snapshot-trailing'],
    roles: roleOptionsOf(values),
    weight: values.weight,
    failureDomain: values['failure-domain'],
    doubleQuotedStrings: !values['no-double-quoted-strings'],
    engine: limitsOf(values),
  };
}

function warnOfMissingPort(option: string, address: string, logger: Logger): void {
  const target = parseAddress(address);
  if (target.kind !== 'tcp' || address.endsWith(`:${target.port}`)) return;
  logger.warn(
    { address },
    `${option} has no port, so it means port ${target.port}: use host:port to specify another port`,
  );
}

/** Returns the HTTP options, with their token and PEM files read. Throws UsageError or DqliteError CONFIGURATION. */
export function httpOptionsOf(given: NodeValues, readFile: CredentialReader = readCredentialFile): NodeOptions['http'] {
  const values: AllValues = given;
  checkDependentOptions(values, 'http', Object.keys(HTTP_SECTION));
  if (values.http === undefined) return undefined;
  const read = (file: string | undefined): string | undefined => (file === undefined ? undefined : readFile(file));
  const tokenFile = values['http-token-file'];
  return {
    address: addressOption(values.http, '--http'),
    tokens: tokenFile === undefined ? undefined : readTokens(tokenFile, readFile),
    cert: read(values['http-cert']),
    key: read(values['http-key']),
    clientCa: read(values['http-client-ca']),
    url: values['http-url'],
  };
}

function archiveOptionsOf(values: AllValues): NodeOptions['archive'] {
  if (values.archive === '') throw new UsageError('--archive requires a directory or an s3:// URL');
  checkDependentOptions(
    values,
    'archive',
    Object.keys({ ...BACKUP_SECTION, ...(values.witness === undefined && S3_OPTIONS) }).filter(
      name => name !== 'no-archive',
    ),
  );
  if (values.archive === undefined) return undefined;
  const ignore = values['archive-ignore']?.split(',').map(id => id.trim().toLowerCase());
  if (ignore?.every(isClusterPrefix) === false) {
    throw new UsageError('--archive-ignore requires comma-separated cluster IDs of 8 to 32 hexadecimal digits');
  }
  const { 'archive-days': days, 'auto-restore': autoRestore } = values;
  return { ...archiveLocationOf(values.archive, values), days, autoRestore, ignore };
}

/** Returns the role management options: false for --manual-roles, and undefined if no role flag is given. */
function roleOptionsOf(values: AllValues): NodeOptions['roles'] {
  const { voters, standbys, 'replace-after-seconds': replaceAfter, 'remove-after-seconds': removeAfter } = values;
  if ((voters ?? standbys ?? replaceAfter ?? removeAfter) === undefined)
    return values['manual-roles'] ? false : undefined;
  if (values['manual-roles']) {
    throw new UsageError('--manual-roles cannot be combined with options for automatic role management');
  }
  return {
    voters,
    standbys,
    replaceAfterMs: replaceAfter && replaceAfter * 1000,
    removeAfterMs: removeAfter && removeAfter * 1000,
  };
}

function limitsOf(values: AllValues): NodeOptions['engine'] {
  return {
    busyTimeoutMs: values['busy-timeout-ms'],
    maxStatementMs: values['max-statement-ms'],
    maxStepMs: values['max-step-ms'],
    maxDatabaseBytes: values['max-database-bytes'],
    maxMemoryBytes: values['max-memory-bytes'],
    maxOpenDatabases: values['max-open-databases'],
    maxPreparedBytes: values['max-prepared-bytes'],
    maxSchemaBytes: values['max-schema-bytes'],
    maxUnreadBytes: values['max-unread-bytes'],
    sqlite: { heapBytes: values['sqlite-heap-bytes'], maxTriggers: values['max-triggers'] },
  };
}
