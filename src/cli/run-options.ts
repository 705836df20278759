/** The options of `dqlite-node run` that describe the application. */

import { isLoopback, isWildcard, parseAddress } from '../base/host/index.ts';
import { isApplicationName } from '../protocol/lease/index.ts';
import { addressText, parseEndpoint, type Endpoint, type MachineOptions } from './supervisor/index.ts';
import { durationOption } from './units.ts';
import { numberOption, UsageError, type Values } from './usage.ts';

export const RUN_OPTIONS = {
  replicate: { type: 'string', multiple: true },
  'replicate-files': { type: 'string', multiple: true },
  local: { type: 'string', multiple: true },
  'file-age-seconds': { type: 'string' },
  'allow-delete': { type: 'boolean' },
  name: { type: 'string' },
  'app-version': { type: 'string' },
  all: { type: 'boolean' },
  listen: { type: 'string' },
  to: { type: 'string' },
  health: { type: 'string' },
  'hold-seconds': { type: 'string' },
  'stop-timeout-seconds': { type: 'string' },
  'max-restarts': { type: 'string' },
  'transaction-idle-seconds': { type: 'string' },
} as const;

export const RUN_USAGE = `Application:
  --replicate PATH         an SQLite file to replicate, or a glob; can be repeated (or DQLITE_REPLICATE)
  --replicate-files GLOB   other files to replicate, of up to 16 MiB each, such as 'data/keys/**'; can be repeated
                           (or DQLITE_REPLICATE_FILES)
  --local PATH             a file, or a glob, that stays on its machine on purpose, such as a cache or a backup;
                           can be repeated (or DQLITE_LOCAL)
  --file-age-seconds DURATION
                           how old the copy of the database at that path may be, or "off" for no copy (default: 60s)
  --allow-delete           deleting a replicated file deletes its database (or DQLITE_ALLOW_DELETE=1)
  --name NAME              the application's name in the cluster (default: app)
  --app-version TEXT       the version that "status" compares between machines (default: from package.json)
  --all                    run the application on every machine, starting one instance at a time. Requires --to
  --stop-timeout-seconds DURATION
                           how long the application may take to exit before it is killed (default: 10s)
  --max-restarts N         exit with the application's exit code when it fails again after N restarts in a row on
                           this machine (default: no limit)
  --transaction-idle-seconds DURATION
                           how long a write transaction may be idle before it is rolled back (default: 10m, or 30s
                           with --all; 0: no limit)

Connections:
  --to HOST:PORT           where the application listens. It counts as running once this port accepts connections
  --listen [HOST]:PORT     accept TCP connections here and forward them to the running application. Requires --to
  --hold-seconds DURATION  how long a new connection waits while no application is running (default: 60s)
  --health [HOST]:PORT     serve GET /active, which returns 200 only where the application is running, and GET /live`;

type RunValues = Values<typeof RUN_OPTIONS>;
type ApplicationOptions = Omit<
  MachineOptions,
  'host' | 'logger' | 'command' | 'env' | 'times' | 'instancesDirectory' | 'isWaiting'
>;

const DAY_SECONDS = 86_400;

/** `address` is that of the node. Throws UsageError. */
export function applicationOf(values: RunValues, address: string, isClustered: boolean): ApplicationOptions {
  const { name = 'app', all = false } = values;
  if (!isApplicationName(name)) {
    throw new UsageError(`--name must have 1 to 64 letters, digits, dots, dashes or underscores, not "${values.name}"`);
  }
  const version = values['app-version'];
  if (version !== undefined && !/^\P{Cc}{1,200}$/u.test(version))
    throw new UsageError('--app-version must have 1 to 200 characters, on one line');
  const [listen, to, health] = (['listen', 'to', 'health'] as const).map(key => endpointOption(key, values[key]));
  if (to === undefined && (listen !== undefined || all)) {
    throw new UsageError(`--${all ? 'all' : 'listen'} requires --to, the address where the application listens`);
  }
  for (const [option, own] of Object.entries({ listen, health })) {
    if (own === undefined || own.port !== to?.port || (!isAnyHost(own) && own.host !== to.host)) continue;
    throw new UsageError(`--${option} and --to must differ: the application needs port ${to.port} itself`);
  }
  return {
    ...{ application: name, address, isEverywhere: all, to, health, version },
    listen: listen && { endpoint: listen, advertised: advertised(listen, address, isClustered && !all) },
    maxRestarts: numberOption('max-restarts', values['max-restarts'], [0, 1_000_000]) ?? Infinity,
    holdMs: 1000 * (durationOption('hold-seconds', values['hold-seconds'], [1, DAY_SECONDS]) ?? 60),
    stopTimeoutMs:
      1000 * (durationOption('stop-timeout-seconds', values['stop-timeout-seconds'], [0, DAY_SECONDS]) ?? 10),
  };
}

/**
 * Returns undefined for the node's default. Applications keep a transaction open while they migrate or hash passwords,
 * and a single instance blocks nobody but itself. Throws UsageError.
 */
export function transactionIdleMsOf(values: RunValues): number | undefined {
  const seconds = durationOption('transaction-idle-seconds', values['transaction-idle-seconds'], [0, DAY_SECONDS]);
  if (seconds !== undefined) return seconds * 1000;
  return values.all === true ? undefined : 600_000;
}

function endpointOption(name: string, text: string | undefined): Endpoint | undefined {
  if (text === undefined) return undefined;
  const endpoint = parseEndpoint(text);
  if (endpoint === undefined) throw new UsageError(`--${name} must be host:port, [ipv6]:port or :port, not "${text}"`);
  return endpoint;
}

const isAnyHost = (endpoint: Endpoint): boolean => endpoint.host === undefined || isWildcard(addressText(endpoint));

/** Returns the address at which other machines reach `--listen`. Throws UsageError. */
function advertised(listen: Endpoint, address: string, hasStandbys: boolean): string {
  const node = parseAddress(address);
  if (isAnyHost(listen)) return addressText({ host: node.kind === 'tcp' ? node.host : 'localhost', port: listen.port });
  // Each machine would forward connections to itself, without end.
  if (hasStandbys && isLoopback(addressText(listen)) && !isLoopback(address)) {
    throw new UsageError(`the other machines cannot reach --listen ${addressText(listen)}: use :${listen.port}`);
  }
  return addressText(listen);
}
