/** Validates the client's options. The error for an invalid name or value lists what is allowed. */

import { parseAddress, validateServerAddresses, type Protection } from '../base/host/index.ts';
import { parseEpoch } from '../base/lib/epoch.ts';
import { DqliteError, messageOf } from '../base/lib/errors.ts';
import type { ConnectOptions, QueryOptions } from './types.ts';

export const MAX_TIMER_MS: number = 2 ** 31 - 1;

type OptionWithoutDefault = 'lockTimeoutMs' | 'epoch' | 'onFenced';

export type ClientSettings = {
  readonly [Name in Exclude<keyof ConnectOptions, keyof Protection | 'dial' | OptionWithoutDefault>]-?: Exclude<
    ConnectOptions[Name],
    undefined
  >;
} & Pick<ConnectOptions, OptionWithoutDefault> & {
    /** Whether the application has set `maxConnections`. */
    readonly isLimitExplicit: boolean;
    readonly isAcquireTimeoutExplicit: boolean;
    /** `busyTimeoutMs` if the application has raised it, and otherwise 0. The pool and the server then wait that long for writers. */
    readonly minLockWaitMs: number;
  };

const DEFAULTS: Omit<
  ClientSettings,
  'servers' | 'database' | 'isLimitExplicit' | 'isAcquireTimeoutExplicit' | 'minLockWaitMs'
> = {
  create: true,
  minConnections: 0,
  maxConnections: 16,
  multiplex: true,
  idleTimeoutMs: 60_000,
  acquireTimeoutMs: 10_000,
  checkIntervalMs: 5000,
  connectTimeoutMs: 5000,
  timeoutMs: 0,
  busyTimeoutMs: 5000,
  cancelGraceMs: 1000,
  doubleQuotedStrings: false,
  optimistic: false,
  integers: 'number',
  dates: 'stored',
  blobs: 'bytes',
  dateParameters: 'sqlite',
  numberedParameters: true,
};

/** Only the host gets these, because an application may print the settings with its client (design rules, "Credentials"). */
const HOST_OPTIONS: readonly string[] = ['secret', 'secretFile', 'tls', 'dial'] satisfies (keyof ConnectOptions)[];

const MAX_CONNECTIONS = 10_000;

/** The minimum and maximum of each option. */
const OPTION_RANGES: Readonly<Partial<Record<keyof ConnectOptions, readonly [number, number]>>> = {
  minConnections: [0, MAX_CONNECTIONS],
  maxConnections: [1, MAX_CONNECTIONS],
  idleTimeoutMs: [0, MAX_TIMER_MS],
  acquireTimeoutMs: [1, MAX_TIMER_MS],
  checkIntervalMs: [1, MAX_TIMER_MS],
  connectTimeoutMs: [1, MAX_TIMER_MS],
  timeoutMs: [0, MAX_TIMER_MS],
  busyTimeoutMs: [0, MAX_TIMER_MS],
  lockTimeoutMs: [0, MAX_TIMER_MS],
  cancelGraceMs: [0, MAX_TIMER_MS],
};

export const OPTION_CHOICES: Readonly<Partial<Record<keyof ConnectOptions, readonly unknown[]>>> = {
  create: [true, false],
  multiplex: [true, false],
  doubleQuotedStrings: [true, false],
  optimistic: [true, false],
  integers: ['number', 'bigint', 'string'],
  dates: ['stored', 'date'],
  blobs: ['bytes', 'base64'],
  dateParameters: ['sqlite', 'iso'],
  numberedParameters: [true, false],
};

export function throwUsageError(message: string, hint?: string): never {
  throw new DqliteError('USAGE', message, { hint });
}

/** Validates the options and fills in defaults. See `checkServers` for `isDirect`. Throws DqliteError USAGE. */
export function resolveSettings(options: ConnectOptions, isDirect = false): ClientSettings {
  if (typeof options !== 'object' || options === null)
    throwUsageError('connect() requires an options object', 'pass { servers, database }');
  const names = [
    'servers',
    'database',
    ...HOST_OPTIONS,
    'lockTimeoutMs',
    ...Object.keys(DEFAULTS),
    'epoch',
    'onFenced',
  ];
  for (const [name, value] of Object.entries(options)) {
    if (!names.includes(name)) throwUsageError(`unknown option "${name}"`, `valid options are ${names.join(', ')}`);
    if (value === undefined) continue;
    const range = OPTION_RANGES[name as keyof ConnectOptions];
    if (range !== undefined) {
      const isValid = Number.isSafeInteger(value) && value >= range[0] && value <= range[1];
      if (!isValid) throwUsageError(`${name} must be an integer from ${range[0]} to ${range[1]}, not ${String(value)}`);
    }
    const choices = OPTION_CHOICES[name as keyof ConnectOptions];
    if (choices?.includes(value) === false)
      throwUsageError(`${name} must be ${choices.join(' or ')}, not ${String(value)}`);
  }
  const { servers, database, dial, epoch, onFenced, busyTimeoutMs = 0 } = options;
  if (epoch !== undefined && (typeof epoch !== 'string' || parseEpoch(epoch) === undefined))
    throwUsageError(`invalid epoch "${epoch}"`, 'pass the value of DQLITE_EPOCH, which "dqlite-node run" sets');
  if (onFenced !== undefined && typeof onFenced !== 'function')
    throwUsageError('the "onFenced" option must be a function');
  if (dial !== undefined && typeof dial !== 'function')
    throwUsageError('the "dial" option must be a function that connects to an address');
  const addresses = checkServers(servers, isDirect && dial === undefined);
  if (!isDatabaseName(database)) throwUsageError('the "database" option must be a database name, such as "app.db"');
  const explicit = Object.fromEntries(
    Object.entries(options).filter(([name, value]) => value !== undefined && !HOST_OPTIONS.includes(name)),
  );
  const settings = {
    ...DEFAULTS,
    ...explicit,
    servers: addresses,
    isLimitExplicit: 'maxConnections' in explicit,
    isAcquireTimeoutExplicit: 'acquireTimeoutMs' in explicit,
    minLockWaitMs: busyTimeoutMs > DEFAULTS.busyTimeoutMs ? busyTimeoutMs : 0,
  } as ClientSettings;
  if (settings.minConnections > settings.maxConnections)
    throwUsageError('minConnections must not be greater than maxConnections');
  return settings;
}

export const isDatabaseName = (name: unknown): boolean =>
  typeof name === 'string' && name !== '' && !name.includes('\0');

export const CALL_OPTIONS: readonly string[] = [
  'signal',
  'timeoutMs',
  'rows',
  'integers',
  'dates',
  'blobs',
  'after',
] satisfies (keyof QueryOptions)[];

const CLIENT_OPTIONS: ReadonlySet<string> = new Set([
  ...Object.keys(DEFAULTS),
  ...(['database', 'lockTimeoutMs', 'epoch', 'reads', 'maxStalenessMs'] satisfies (keyof ClientOptionValues)[]),
]);

/** Also accepted in call options, so that an application can reuse one options object for all calls. */
const TOLERATED_OPTIONS: readonly string[] = ['mode', 'retries', ...CLIENT_OPTIONS];

/** Throws DqliteError USAGE for an unknown option, or a token that is not a string. */
export function checkCallOptions(options: QueryOptions): void {
  for (const name in options) {
    const isKnown = CALL_OPTIONS.includes(name) || TOLERATED_OPTIONS.includes(name);
    if (!isKnown) throwUsageError(`unknown option "${name}"`, `valid options are ${CALL_OPTIONS.join(', ')}`);
  }
  const { after } = options;
  if (typeof (after ?? '') !== 'string')
    throwUsageError('the "after" option must be a read token (a string)', 'get a token with await db.token()');
}

/** Returns the error for an option that is set but not in `valid` or `tolerated`. */
export function unknownOptionError(
  call: string,
  options: object | undefined,
  valid: readonly string[],
  tolerated: readonly string[] = [],
): DqliteError | undefined {
  for (const name in options) {
    if (valid.includes(name) || tolerated.includes(name) || options[name as keyof object] === undefined) continue;
    return new DqliteError('USAGE', `unknown option "${name}" for ${call}`, {
      hint: name === 'optimistic' ? ALTERNATIVES[name] : `valid options are ${valid.join(', ')}`,
      committed: false,
    });
  }
  return undefined;
}

export const TRANSACTION_OPTIONS: readonly string[] = ['mode', 'retries', 'signal', 'timeoutMs'];

/** The options of the calls that run a transaction or hold a connection. Statements use `checkCallOptions`. */
const OPTIONS_BY_CALL: Readonly<Record<string, readonly string[]>> = {
  'transaction()': TRANSACTION_OPTIONS,
  'once()': ['keepMs', 'signal', 'timeoutMs'],
  'batch()': ['signal', 'timeoutMs'],
  'lock()': ['leaseMs', 'signal'],
  'reserve()': ['signal', 'timeoutMs'],
  'migrate()': [
    ...['applying', 'baseline', 'building', 'built', 'dryRun', 'ignoreHistory', 'online', 'strict', 'warning'],
    ...['signal', 'timeoutMs'],
  ],
};

/** Includes the `AttemptOptions` that the adapters pass. */
const SHARED_OPTIONS: readonly string[] = [...CALL_OPTIONS, ...TOLERATED_OPTIONS, 'needsLock', 'callerRetries'];

/** The options of a client that a call may be given too, including those of `node.connect`. */
export type ClientOptionValues = ClientSettings & { readonly reads: string; readonly maxStalenessMs: number };

const CONTROL_OPTIONS: readonly string[] = ['timeoutMs'];

const ALTERNATIVES: Readonly<Record<string, string>> = {
  optimistic: "to choose for one transaction, pass mode: 'immediate' or retries",
  timeoutMs: 'pass a signal instead',
};

type OptionCheck = [call: string, options: object | undefined, client: ClientOptionValues, used?: readonly string[]];

/** Returns the error for an unknown option, or for a client option that a call would ignore, unless the client has the same value. `used` lists the options that the call overrides. */
function ignoredOptionError(...[call, options, client, used = CONTROL_OPTIONS]: OptionCheck): DqliteError | undefined {
  for (const name in options) {
    if (!CLIENT_OPTIONS.has(name)) continue;
    const value: unknown = options[name as keyof object];
    if (used.includes(name)) {
      const choices = OPTION_CHOICES[name as keyof ConnectOptions];
      if (value === undefined || value === null || choices?.includes(value) !== false) continue;
      return new DqliteError(
        'USAGE',
        `${name} must be ${choices.join(' or ')}, not ${String(options[name as keyof object])}`,
        {
          committed: false,
        },
      );
    }
    if (value === undefined || value === client[name as keyof ClientOptionValues]) continue;
    return new DqliteError('USAGE', `${call} cannot override the client's option "${name}"`, {
      hint: ALTERNATIVES[name] ?? 'set it when you create the client, or use a second client',
      committed: false,
    });
  }
  const valid = OPTIONS_BY_CALL[call];
  return valid && unknownOptionError(call, options, valid, SHARED_OPTIONS);
}

/** Throws DqliteError USAGE for an option that the call would ignore. */
export function checkOverrides(...check: OptionCheck): void {
  const error = ignoredOptionError(...check);
  if (error !== undefined) throw error;
}

/** Like `checkOverrides`, for a method that returns a promise and so must not throw. Returns undefined if the call may run. */
export function rejectOverrides(...check: OptionCheck): Promise<never> | undefined {
  const error = ignoredOptionError(...check);
  return error && Promise.reject(error);
}

/**
 * Validates server addresses, and throws DqliteError USAGE. `isDirect` means that this machine dials them itself, which
 * rules out a bare number. Otherwise a bare number is valid, as a member's address or as input to a custom `dial`.
 */
export function checkServers(servers: readonly string[], isDirect = false): readonly string[] {
  if (!Array.isArray(servers) || servers.length === 0 || !servers.every(server => typeof server === 'string')) {
    throwUsageError('the "servers" option must be a non-empty array of addresses', "pass servers: ['host:port']");
  }
  try {
    if (isDirect) return validateServerAddresses(servers);
    for (const server of servers) parseAddress(server);
    return servers;
  } catch (error) {
    throwUsageError(`servers: ${messageOf(error)}`, 'use host:port, [ipv6]:port or @name');
  }
}
