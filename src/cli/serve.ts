/** `dqlite-node serve`: runs one node until it receives SIGTERM or SIGINT. */

import {
  flushCompileCache,
  isLoopback,
  isServiceName,
  isWildcard,
  LOG_LEVELS,
  parseAddress,
  stderrLogger,
  terminate,
  type Logger,
  type Protection,
} from '../base/host/index.ts';
import { DqliteError, messageOf } from '../base/lib/errors.ts';
import { Node, type NodeOptions } from '../node/index.ts';
import {
  addressOption,
  checkMemberAddress,
  openFiles,
  PROTECTION_OPTIONS,
  protectionOf,
  serversOption,
} from './connection-options.ts';
import {
  ARCHIVE_OPTIONS,
  ARCHIVE_USAGE,
  archiveOf,
  S3_OPTIONS,
  WITNESS_OPTIONS,
  witnessOf,
} from './archive-options.ts';
import { HTTP_OPTIONS, HTTP_USAGE, httpOf } from './http-options.ts';
import { LIMIT_OPTIONS, LIMIT_USAGE, limitsOf } from './limit-options.ts';
import { ROLE_OPTIONS, ROLE_USAGE, rolesOf } from './role-options.ts';
import { durationOption } from './units.ts';
import {
  choiceOption,
  idOption,
  numberOption,
  readOptions,
  requiredOption,
  timeOption,
  UsageError,
  type Values,
} from './usage.ts';

export const USAGE: string = `dqlite-node serve --address <host:port> --dir <path> [--join <host:port,...>] [options]

Example: run a single node.

    dqlite-node serve --address 127.0.0.1:9001 --dir data

Example: run a three-node cluster. Start each node with its own --address, then bootstrap the cluster once.

    dqlite-node serve --address 10.0.0.1:9001 --dir data --secret-file cluster.secret \\
      --join 10.0.0.1:9001,10.0.0.2:9001,10.0.0.3:9001
    dqlite-node bootstrap -s 10.0.0.1:9001 --secret-file cluster.secret

Node:
  --address HOST:PORT      address that clients and other nodes use to reach this node
  --dir PATH               data directory, compatible with C dqlite
  --join HOST:PORT,...     addresses of the cluster's nodes, which may include this one. Pass it at every start, so that
                           a node with a lost or damaged directory rejoins and copies the data. A host name or an SRV
                           record (_dqlite._tcp.NAME) can resolve to several nodes. Without --join, a node with an empty
                           directory bootstraps a single-node cluster
  --bind ADDRESS           address to listen on: host:port or @abstract-name (default: --address). Port 0 or a bare @
                           selects an unused address
  --id N                   node id (default: the id stored in the directory; a new node generates one)
  --new                    wait to be added with "cluster add". Use it only for the first start, with an --id that has
                           never been used. Do not put it in a systemd unit file: restarting a wiped node with --new
                           can lose committed data

Security (see docs/operations/security.md):
  --secret-file FILE       cluster secret from "dqlite-node secret": encrypts all connections and authenticates nodes
                           and clients (or put the contents in DQLITE_SECRET)
  --tls-cert, --tls-key, --tls-ca FILE
                           PEM certificate, key and certificate authority, instead of a secret
  --tls-member-ca FILE     CA that issues node certificates (default: any accepted certificate can act as a node)
  --plain-text-until TIME  also accept unencrypted connections until this time (2026-12-31T12:00Z), to enable TLS
                           on a running cluster
  --insecure               run without a secret, even on a non-loopback address or if the node previously used
                           a secret. Anyone who can reach the node can read and write

${HTTP_USAGE}

${ARCHIVE_USAGE}

${ROLE_USAGE}
  --failure-domain N       this node's rack or zone: voters are spread across as many domains as possible
  --weight N               this node's weight: nodes with a lower weight are promoted first (default: 0)

Replication:
  --latency-ms DURATION    network latency between nodes, 1ms to 1h; determines the heartbeat and election timeout
  --leases                 serve reads without contacting the other voters, for up to 0.8 election timeouts. Faster,
                           but reads can be stale after the machine is suspended and resumed, and failover takes
                           3s to 6s. Takes effect only if a majority of the nodes use --leases
  --snapshot-threshold N   also take a snapshot every N log entries (default: only after 64MiB of log)
  --snapshot-trailing N    number of log entries to keep on disk after a snapshot is taken (default: 20000)

${LIMIT_USAGE}

SQL and logging:
  --no-double-quoted-strings
                           for third-party clients, reject a double-quoted name that is not a column instead of
                           treating it as a string
  --slow-query-ms DURATION log statements that take at least this long, without their parameters
  --log-level LEVEL        ${LOG_LEVELS.join(', ')} (default: info); the log goes to stderr

A SIZE is written like 2GB or 512MiB, and a DURATION like 500ms, 30s, 5m, 12h or 7d. A bare number uses the unit in the
option's name. The node prints "ready <address>" once it accepts connections. With --http, it first prints
"http <address>".`;

const OWN_OPTIONS = {
  id: { type: 'string' },
  new: { type: 'boolean' },
  address: { type: 'string' },
  dir: { type: 'string' },
  join: { type: 'string', multiple: true },
  'tls-member-ca': { type: 'string' },
  'plain-text-until': { type: 'string' },
  insecure: { type: 'boolean' },
  bind: { type: 'string' },
  'latency-ms': { type: 'string' },
  leases: { type: 'boolean' },
  // Accepted for compatibility. It has no effect, because leases are off by default.
  'no-leases': { type: 'boolean' },
  'snapshot-threshold': { type: 'string' },
  'snapshot-trailing': { type: 'string' },
  'failure-domain': { type: 'string' },
  weight: { type: 'string' },
  'slow-query-ms': { type: 'string' },
  'no-double-quoted-strings': { type: 'boolean' },
  'log-level': { type: 'string' },
} as const;

export const OPTIONS: typeof OWN_OPTIONS &
  typeof PROTECTION_OPTIONS &
  typeof HTTP_OPTIONS &
  typeof ARCHIVE_OPTIONS &
  typeof WITNESS_OPTIONS &
  typeof S3_OPTIONS &
  typeof ROLE_OPTIONS &
  typeof LIMIT_OPTIONS = {
  ...OWN_OPTIONS,
  ...PROTECTION_OPTIONS,
  ...HTTP_OPTIONS,
  ...ARCHIVE_OPTIONS,
  ...WITNESS_OPTIONS,
  ...S3_OPTIONS,
  ...ROLE_OPTIONS,
  ...LIMIT_OPTIONS,
};

const MAX_MS = 3_600_000;
/** How often certificate and token files are reloaded. */
const RENEWAL_MS = 10_000;
const SHUTDOWN_MS = 60_000;

export async function run(args: string[]): Promise<number> {
  const values = readOptions(args, OPTIONS);
  const logger = stderrLogger(choiceOption('log-level', values['log-level'] ?? 'info', LOG_LEVELS));
  const options = optionsOf(values, logger);
  if (process.env['DQLITE_SECRET_FILE'] && Object.values(protectionOf(values)).every(value => value === undefined)) {
    logger.warn({}, 'serve ignores DQLITE_SECRET_FILE: pass --secret-file to encrypt connections');
  }
  const stopped = stopSignal();
  void stopped.then(limitShutdown);
  const { node, failed, close } = await startNode(values, { ...options, isStandalone: true }, logger);
  if (node.httpAddress !== undefined) console.log(`http ${node.httpAddress}`);
  console.log(`ready ${node.boundAddress}`);
  const outcome = await Promise.race([stopped, failed]);
  if (outcome !== 'stopped') limitShutdown();
  await close();
  if (outcome === 'stopped') return 0;
  if (outcome instanceof DqliteError) throw outcome;
  return 1;
}

/** Kills the process if it does not exit in time. `process.exit` would wait for a hung file system call. */
function limitShutdown(): void {
  const message = `dqlite-node: the node did not stop within ${SHUTDOWN_MS / 1000} s, and is killed. Acknowledged writes are safe`;
  setTimeout(() => terminate(message), SHUTDOWN_MS).unref();
}

export interface StartedNode {
  readonly node: Node;
  /** Resolves with the error if the node cannot continue. */
  readonly failed: Promise<unknown>;
  readonly close: () => Promise<void>;
}

/** Starts a node with the secret or certificates in `values`. Rejects like `Node.start`. */
export async function startNode(values: ServeValues, options: NodeOptions, logger: Logger): Promise<StartedNode> {
  const protection = protectionOf(values);
  for (const file of openFiles(values)) {
    logger.warn({ file }, 'every user of this machine can read the key in this file: chmod 600 it');
  }
  let failure: ((error: unknown) => void) | undefined;
  const failed = new Promise<unknown>(resolve => (failure = resolve));
  const node = await Node.start({ ...options, ...protection, onFailure: error => failure?.(error) });
  flushCompileCache();
  warnOfAddress(options.address, node.boundAddress, protection, logger);
  const renewals = keepAllRenewed(values, node, protection, logger);
  const close = (): Promise<void> => {
    for (const renewal of renewals) clearInterval(renewal);
    return node.close();
  };
  return { node, failed, close };
}

type ServeValues = Values<typeof OPTIONS>;

/** Returns the node options, except for the secret and certificates. Throws UsageError. */
export function optionsOf(values: ServeValues, logger: Logger): NodeOptions {
  const id = idOption('id', values.id, 1n);
  const address = requiredOption('address', values.address).trim();
  const dir = requiredOption('dir', values.dir);
  const bind = values.bind === undefined ? undefined : addressOption(values.bind, '--bind');
  // Reject an invalid address before the data directory is created.
  if (bind === undefined) checkMemberAddress(address, '--address');
  const join = values.join === undefined ? undefined : serversOption(values.join, '--join');
  if (values.new === true && join !== undefined) throw new UsageError('--new cannot be combined with --join');
  if (values.new === true && id === undefined) throw new UsageError('--new requires --id');
  if (values.leases === true && values['no-leases'] === true) {
    throw new UsageError('--leases cannot be combined with --no-leases');
  }
  const number = (name: keyof typeof OPTIONS, min: number, max: number): number | undefined =>
    numberOption(name, values[name] as string | undefined, [min, max]);
  warnOfMissingPort('--address', address, logger);
  for (const server of join ?? []) if (!isServiceName(server)) warnOfMissingPort('--join', server, logger);
  return {
    id,
    address,
    directory: dir,
    join,
    new: values.new,
    plainTextUntil: timeOption('plain-text-until', values['plain-text-until']),
    insecure: values.insecure,
    bind,
    http: httpOf(values),
    archive: archiveOf(values),
    witness: witnessOf(values),
    slowStatementMs: durationOption('slow-query-ms', values['slow-query-ms'], [0, MAX_MS]),
    logger,
    latencyMs: durationOption('latency-ms', values['latency-ms'], [1, MAX_MS]),
    leases: values.leases === true,
    // The process runs only the node, so the node can use the main thread.
    thread: false,
    dedicatedThread: true,
    snapshotThreshold: number('snapshot-threshold', 1, Number.MAX_SAFE_INTEGER),
    snapshotTrailing: number('snapshot-trailing', 4, Number.MAX_SAFE_INTEGER),
    roles: rolesOf(values),
    weight: idOption('weight', values.weight, 0n),
    failureDomain: idOption('failure-domain', values['failure-domain'], 0n),
    doubleQuotedStrings: values['no-double-quoted-strings'] !== true,
    engine: limitsOf(values),
  };
}

function warnOfAddress(address: string, boundAddress: string, protection: Protection, logger: Logger): void {
  if (isWildcard(address)) {
    logger.warn(
      { address },
      'nobody can dial this address: --address must name this machine, --bind may be such a one',
    );
  }
  const isEncrypted = Object.values(protection).some(given => given !== undefined);
  if (!isEncrypted && !isLoopback(boundAddress)) {
    logger.warn(
      { address: boundAddress },
      'anybody who reaches this address can read and write: generate a secret with "dqlite-node secret", and see docs/operations/security.md',
    );
  }
}

/** Starts reloading certificate and token files periodically. Returns the timers. */
function keepAllRenewed(values: ServeValues, node: Node, protection: Protection, logger: Logger): NodeJS.Timeout[] {
  const renewals: NodeJS.Timeout[] = [];
  // The node reloads a secret file itself.
  if (protection.tls !== undefined) {
    const read = (): Protection => protectionOf(values);
    renewals.push(keepRenewed(read, protection => node.renew(protection), logger));
  }
  if (values.http !== undefined) {
    renewals.push(
      keepRenewed(
        () => httpOf(values)!,
        http => node.renewHttp(http),
        logger,
      ),
    );
  }
  return renewals;
}

/** Calls `renew` whenever the result of `read` changes. */
function keepRenewed<T>(read: () => T, renew: (read: T) => void, logger: Logger): NodeJS.Timeout {
  let known = JSON.stringify(read());
  return setInterval(() => {
    try {
      const current = read();
      const text = JSON.stringify(current);
      if (text === known) return;
      known = text;
      renew(current);
      logger.info({}, 'the certificates or tokens have changed: new connections use them');
    } catch (error) {
      logger.error({ error: messageOf(error) }, 'the certificates or tokens have changed, but cannot be used');
    }
  }, RENEWAL_MS);
}

function warnOfMissingPort(option: string, address: string, logger: Logger): void {
  const target = parseAddress(address);
  if (target.kind !== 'tcp' || address.endsWith(`:${target.port}`)) return;
  logger.warn(
    { address },
    `${option} has no port, so it means port ${target.port}: use host:port to specify another port`,
  );
}

/** Windows never sends SIGTERM. It sends SIGBREAK for Ctrl+Break, and SIGHUP when the console is closed. */
const STOP_SIGNALS = ['SIGTERM', 'SIGINT', ...(process.platform === 'win32' ? ['SIGBREAK', 'SIGHUP'] : [])];

/**
 * Resolves on the first stop signal, or on the IPC message `shutdown`, because a parent process on Windows cannot send
 * a signal. A second signal terminates the process as usual.
 */
export function stopSignal(): Promise<'stopped'> {
  return new Promise(resolve => {
    const stop = (): void => {
      for (const signal of STOP_SIGNALS) process.removeListener(signal, stop);
      resolve('stopped');
    };
    for (const signal of STOP_SIGNALS) process.on(signal, stop);
    if (process.connected) process.on('message', message => message === 'shutdown' && stop());
    process.channel?.unref();
  });
}
