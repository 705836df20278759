/** `dqlite-node serve`: runs one node until it is told to stop. */

import {
  isLoopback,
  isServiceName,
  isWildcard,
  LOG_LEVELS,
  parseAddress,
  stderrLogger,
  type Logger,
  type LogLevel,
  type Protection,
} from '../host/index.ts';
import { messageOf } from '../lib/errors.ts';
import { DqliteError } from '../lib/errors.ts';
import { Node, type NodeOptions } from '../node/index.ts';
import { addressOption, openFiles, PROTECTION_OPTIONS, protectionOf, serversOption } from './connection-options.ts';
import { ARCHIVE_OPTIONS, ARCHIVE_USAGE, archiveOf } from './archive-options.ts';
import { HTTP_OPTIONS, HTTP_USAGE, httpOf } from './http-options.ts';
import { LIMIT_OPTIONS, LIMIT_USAGE, limitsOf } from './limit-options.ts';
import { ROLE_OPTIONS, ROLE_USAGE, rolesOf } from './role-options.ts';
import { idOption, numberOption, readOptions, timeOption, UsageError } from './usage.ts';

const USAGE = `dqlite-node serve --address <host:port> --dir <path> [--join <host:port,...>] [options]

  --address HOST:PORT      the address that goes into the cluster's configuration: clients and other nodes dial it
  --dir PATH               the data directory, in the format of C dqlite
  --join HOST:PORT,...     the servers of the node's cluster; the node itself may be among them. Use it at every start:
                           a node whose directory was lost or damaged becomes a new member with the data of the others.
                           A host name can stand for several servers, and so can an SRV record: _dqlite._tcp.NAME
                           Without --join, a node with an empty directory founds a cluster of one
  --id N                   the node's id (default: a directory knows its node, and a new node chooses one)
  --new                    wait to be added with "cluster add". This promises that no member ever had this --id: a node
                           that has lost its data and is started with --new makes the cluster lose data. Type it once,
                           at the first start, and never write it into a unit file
  --secret-file FILE       the secret of the cluster, made by "dqlite-node secret": all connections are encrypted, and only
                           clients and members with the secret can connect. Also DQLITE_SECRET, the text itself
  --tls-cert, --tls-key, --tls-ca FILE
                           certificates of your own instead, as PEM: what the node shows, and who may connect
  --tls-member-ca FILE     the authority of members' certificates (default: every accepted certificate is a member's)
  --plain-text-until TIME  accept connections without TLS until then (2026-12-31T12:00Z), while a cluster changes over
  --insecure               let a new node listen beyond this machine without a secret, or start one without the secret
                           that it had: anybody who reaches it can read and write
  --bind ADDRESS           where to listen if that is not --address: host:port or @abstract-name (port 0, @: any)
${HTTP_USAGE}
${ARCHIVE_USAGE}
  --latency-ms N           latency of the cluster's network, 1 to 3600000; sets heartbeat and election timeout
  --leases                 answer reads without asking the other voters, for up to 0.8 election timeouts after they
                           answered: faster, but stale after this machine was suspended and resumed. Only with --leases on
                           most nodes. A crashed leader is then replaced after 3 to 6 s
  --snapshot-threshold N   take a snapshot after N entries (default: when the log outweighs the databases)
  --snapshot-trailing N    entries kept on disk before a snapshot (default 20000)
${ROLE_USAGE}
  --failure-domain N       a number for the place of this node: voters are spread over as many as possible
  --weight N               of two members that could become a voter, the lighter one does (default 0)
${LIMIT_USAGE}
  --slow-query-ms N        log statements that take at least N ms, without their parameters
  --no-double-quoted-strings
                           for clients of other projects, a name in double quotes that is no column is an error,
                           not a string
  --log-level LEVEL        ${LOG_LEVELS.join(', ')} (default info), on stderr

Prints "ready <bound address>" once it accepts connections, and before it "http <bound address>" with --http.`;

const OPTIONS = {
  id: { type: 'string' },
  new: { type: 'boolean' },
  address: { type: 'string' },
  dir: { type: 'string' },
  join: { type: 'string', multiple: true },
  ...PROTECTION_OPTIONS,
  'tls-member-ca': { type: 'string' },
  'plain-text-until': { type: 'string' },
  insecure: { type: 'boolean' },
  bind: { type: 'string' },
  ...HTTP_OPTIONS,
  ...ARCHIVE_OPTIONS,
  'latency-ms': { type: 'string' },
  leases: { type: 'boolean' },
  // Has no effect, because leases are off by default. Command lines for earlier versions may have it.
  'no-leases': { type: 'boolean' },
  'snapshot-threshold': { type: 'string' },
  'snapshot-trailing': { type: 'string' },
  ...ROLE_OPTIONS,
  'failure-domain': { type: 'string' },
  weight: { type: 'string' },
  ...LIMIT_OPTIONS,
  'slow-query-ms': { type: 'string' },
  'no-double-quoted-strings': { type: 'boolean' },
  'log-level': { type: 'string' },
  help: { type: 'boolean', short: 'h' },
} as const;

const MAX_MS = 3_600_000;
/** How often the files of certificates and tokens are read. */
const RENEWAL_MS = 10_000;

export async function serve(args: string[]): Promise<number> {
  const values = readOptions(args, OPTIONS, USAGE);
  if (values.help === true) {
    console.log(USAGE);
    return 0;
  }
  const level = values['log-level'] ?? 'info';
  if (!LOG_LEVELS.includes(level as LogLevel)) {
    throw new UsageError(`--log-level must be one of ${LOG_LEVELS.join(', ')}, not "${level}"`, USAGE);
  }
  const logger = stderrLogger(level as LogLevel);
  const options = optionsOf(values, logger);
  const protection = protectionOf(values, USAGE);
  for (const file of openFiles(values)) {
    logger.warn({ file }, 'every user of this machine can read the key in this file: chmod 600 it');
  }
  let failure: ((error: unknown) => void) | undefined;
  const failed = new Promise<unknown>(resolve => (failure = resolve));
  const stopped = stopSignal();
  const node = await Node.start({ ...options, ...protection, onFailure: error => failure?.(error) });
  warnOfAddress(options.address, node.boundAddress, protection, logger);
  const renewals = keepAllRenewed(values, node, protection, logger);
  if (node.httpAddress !== undefined) console.log(`http ${node.httpAddress}`);
  console.log(`ready ${node.boundAddress}`);
  const outcome = await Promise.race([stopped, failed]);
  for (const renewal of renewals) clearInterval(renewal);
  await node.close();
  if (outcome === 'stopped') return 0;
  if (outcome instanceof DqliteError) throw outcome;
  return 1;
}

type Values = ReturnType<typeof readOptions<typeof OPTIONS>>;

/** Returns the options of the node, without its protection. Throws UsageError. */
function optionsOf(values: Values, logger: Logger): NodeOptions {
  const id = idOption('id', values.id, 1n, USAGE);
  const address = neededOption('address', values.address).trim();
  const dir = neededOption('dir', values.dir);
  const bind = values.bind === undefined ? undefined : addressOption(values.bind, USAGE, '--bind');
  if (bind === undefined) checkAddress(address);
  const join = values.join === undefined ? undefined : serversOption(values.join, USAGE, '--join');
  if (values.new === true && join !== undefined) throw new UsageError('--new and --join exclude each other', USAGE);
  if (values.new === true && id === undefined) throw new UsageError('--new needs an --id', USAGE);
  if (values.leases === true && values['no-leases'] === true) {
    throw new UsageError('--leases and --no-leases contradict each other', USAGE);
  }
  const number = (name: keyof typeof OPTIONS, min: number, max: number): number | undefined =>
    numberOption(name, values[name] as string | undefined, [min, max], USAGE);
  warnOfMissingPort('--address', address, logger);
  for (const server of join ?? []) if (!isServiceName(server)) warnOfMissingPort('--join', server, logger);
  return {
    id,
    address,
    directory: dir,
    join,
    new: values.new,
    plainTextUntil: timeOption('plain-text-until', values['plain-text-until'], USAGE),
    insecure: values.insecure,
    bind,
    http: httpOf(values, USAGE),
    archive: archiveOf(values, USAGE),
    slowStatementMs: number('slow-query-ms', 0, MAX_MS),
    logger,
    latencyMs: number('latency-ms', 1, MAX_MS),
    leases: values.leases === true,
    // The process has nothing else to do.
    thread: false,
    dedicatedThread: true,
    snapshotThreshold: number('snapshot-threshold', 1, Number.MAX_SAFE_INTEGER),
    snapshotTrailing: number('snapshot-trailing', 4, Number.MAX_SAFE_INTEGER),
    roles: rolesOf(values, USAGE),
    weight: idOption('weight', values.weight, 0n, USAGE),
    failureDomain: idOption('failure-domain', values['failure-domain'], 0n, USAGE),
    doubleQuotedStrings: values['no-double-quoted-strings'] !== true,
    engine: limitsOf(values, USAGE),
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
      'anybody who reaches this address can read and write: make a secret with "dqlite-node secret", and see docs/operations/security.md',
    );
  }
}

/** Reads the files of certificates and tokens again and again. Returns the timers. */
function keepAllRenewed(values: Values, node: Node, protection: Protection, logger: Logger): NodeJS.Timeout[] {
  const renewals: NodeJS.Timeout[] = [];
  // The node itself reads a secret file again.
  if (protection.tls !== undefined) {
    const read = (): Protection => protectionOf(values, USAGE);
    renewals.push(keepRenewed(read, protection => node.renew(protection), logger));
  }
  if (values.http !== undefined) {
    renewals.push(
      keepRenewed(
        () => httpOf(values, USAGE)!,
        http => node.renewHttp(http),
        logger,
      ),
    );
  }
  return renewals;
}

/** Reads the files of certificates and tokens every 10 s, and uses them if they have changed. */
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

function neededOption(name: string, text: string | undefined): string {
  if (text === undefined || text === '') throw new UsageError(`--${name} is needed`, USAGE);
  return text;
}

/** Refuses an invalid address before the data directory is created. LXD calls a node without a cluster 1. */
function checkAddress(address: string): void {
  try {
    parseAddress(address);
  } catch (error) {
    throw new UsageError(`--address: ${messageOf(error)}: write host:port, [ipv6]:port or @name`, USAGE);
  }
}

function warnOfMissingPort(option: string, address: string, logger: Logger): void {
  const target = parseAddress(address);
  if (target.kind !== 'tcp' || address.endsWith(`:${target.port}`)) return;
  logger.warn({ address }, `${option} has no port, so it means port ${target.port}: write host:port if that is wrong`);
}

/** Resolves at the first SIGTERM or SIGINT; the second one ends the process as usual. */
export function stopSignal(): Promise<'stopped'> {
  return new Promise(resolve => {
    const stop = (): void => {
      process.removeListener('SIGTERM', stop);
      process.removeListener('SIGINT', stop);
      resolve('stopped');
    };
    process.on('SIGTERM', stop);
    process.on('SIGINT', stop);
  });
}
