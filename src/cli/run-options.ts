/** The options of `dqlite-node run` that describe the application. */

import { isLoopback, isWildcard, parseAddress } from '../base/host/index.ts';
import { isApplicationName } from '../protocol/lease/index.ts';
import { text, flag, duration, integer, repeated, section, type OptionValues, type OptionTable } from './options.ts';
import { addressText, parseEndpoint, type Endpoint, type MachineOptions } from '../supervisor/process/index.ts';
import { UsageError } from './usage.ts';

const DAY_SECONDS = 86_400;

export const RUN_OPTIONS: OptionTable<
  Record<'replicate' | 'replicate-files' | 'local', string[]> &
    Record<'file-age-seconds' | 'name' | 'app-version' | 'to' | 'listen' | 'health', string> &
    Record<'stop-timeout-seconds' | 'max-restarts' | 'transaction-idle-seconds' | 'hold-seconds', number> &
    Record<'allow-delete' | 'all', boolean>
> = section('Application', {
  replicate: repeated('PATH')`an SQLite file to replicate, or a glob; can be repeated (or DQLITE_REPLICATE)`,
  'replicate-files': repeated('GLOB')`other files to replicate, of up to 16 MiB each, such as 'data/keys/**'; can be
    repeated (or DQLITE_REPLICATE_FILES)`,
  local: repeated('PATH')`a file, or a glob, that stays on its machine on purpose, such as a cache or a backup; can be
    repeated (or DQLITE_LOCAL)`,
  'file-age-seconds': text('DURATION')`how old the copy of the database at that path may be, or "off" for no copy
    (default: 60s)`,
  'allow-delete': flag`deleting a replicated file deletes its database (or DQLITE_ALLOW_DELETE=1)`,
  name: text('NAME')`the application's name in the cluster (default: app)`,
  'app-version': text('TEXT')`the version that "status" compares between machines (default: from package.json)`,
  all: flag`run the application on every machine, starting one instance at a time. Requires --to`,
  'stop-timeout-seconds': duration(0, DAY_SECONDS)`how long the application may take to exit before it is killed
    (default: 10s)`,
  'max-restarts': integer(0, 1_000_000)`exit with the application's exit code when it fails again after N restarts in a
    row on this machine (default: no limit)`,
  'transaction-idle-seconds': duration(0, DAY_SECONDS)`how long a write transaction may be idle before it is rolled back
    (default: 10m, or 30s with --all; 0: no limit)`,
  ...section('Connections', {
    to: text('HOST:PORT')`where the application listens. It counts as running once this port accepts connections`,
    listen: text('[HOST]:PORT')`accept TCP connections here and forward them to the running application. Requires --to`,
    'hold-seconds': duration(1, DAY_SECONDS)`how long a new connection waits while no application is running (default:
    60s)`,
    health: text('[HOST]:PORT')`serve GET /active, which returns 200 only where the application is running, and GET
    /live`,
  }),
});

type RunValues = OptionValues<typeof RUN_OPTIONS>;
type ApplicationOptions = Omit<
  MachineOptions,
  'host' | 'logger' | 'command' | 'env' | 'times' | 'instancesDirectory' | 'isWaiting' | 'review' | 'clusterId'
>;

/** Validates the options that describe the application. `address` is the node's address. Throws UsageError. */
export function parseApplicationOptions(values: RunValues, address: string, isClustered: boolean): ApplicationOptions {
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
    listen: listen && { endpoint: listen, advertised: advertisedAddress(listen, address, isClustered && !all) },
    maxRestarts: values['max-restarts'] ?? Infinity,
    holdMs: 1000 * (values['hold-seconds'] ?? 60),
    stopTimeoutMs: 1000 * (values['stop-timeout-seconds'] ?? 10),
  };
}

/**
 * Returns the idle timeout for transactions, or undefined for the node's default. Without `--all` the default is long:
 * applications keep a transaction open while they migrate or hash passwords, and a single instance blocks only itself.
 */
export function transactionIdleMsOf(values: RunValues): number | undefined {
  const seconds = values['transaction-idle-seconds'];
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
function advertisedAddress(listen: Endpoint, address: string, hasStandbys: boolean): string {
  const node = parseAddress(address);
  if (isAnyHost(listen)) return addressText({ host: node.kind === 'tcp' ? node.host : 'localhost', port: listen.port });
  // With a loopback address, each standby machine would forward connections to itself in an endless loop.
  if (hasStandbys && isLoopback(addressText(listen)) && !isLoopback(address)) {
    throw new UsageError(`the other machines cannot reach --listen ${addressText(listen)}: use :${listen.port}`);
  }
  return addressText(listen);
}
