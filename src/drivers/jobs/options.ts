/** The options of a queue's calls, and their validation. Every function throws DqliteError USAGE. */

import { randomUUIDv7 } from 'node:crypto';
import { inspect } from 'node:util';
import { isDate } from '../../base/host/realm.ts';
import { isStorableName, MAX_NAME_LENGTH, serializeJson } from '../../client/coordination/index.ts';
import { unknownOptionError } from '../../client/internal.ts';
import { MAX_TIMER_MS } from '../../client/options.ts';
import { usageError } from './target.ts';

/** The options of `add`, and of each job of `addMany`. */
export interface AddOptions {
  /** How long the job waits before it is due, by the leader's clock. Default 0. */
  readonly delayMs?: number | undefined;
  /** When the job is due. Cannot be combined with `delayMs`. */
  readonly runAt?: Date | undefined;
  /** Among the due jobs, 1 runs first and 5 last. Default 3. */
  readonly priority?: number | undefined;
  /** The job is not added if another with this key has not started yet. Up to 255 characters. */
  readonly key?: string | undefined;
}

/** The attempt that has failed. */
export interface FailedAttempt {
  readonly id: string;
  /** Counts from 1. */
  readonly attempt: number;
  /** False if the job is now `failed`. A job whose `complete` has committed is not retried in either case. */
  readonly willRetry: boolean;
}

/** The options of `work`. */
export interface WorkOptions {
  /** How many jobs this worker runs at a time. Default 10, and at most 10,000. */
  readonly concurrency?: number | undefined;
  /** How many jobs all workers of the queue run at a time. Default: no limit. */
  readonly globalConcurrency?: number | undefined;
  /** How often a job runs before it is `failed`. A crash counts as an attempt. Default 20. */
  readonly attempts?: number | undefined;
  /**
   * Returns the delay before the next attempt, `null` to fail the job at once, or `undefined` for the default. That is 1 s,
   * doubling up to 1 h, plus up to 25%.
   */
  readonly retryDelayMs?: ((error: unknown, attempt: number) => number | null | undefined) | undefined;
  /** After this time, the job's signal is aborted and the attempt has failed. Default 15 minutes. 0 means no limit. */
  readonly timeoutMs?: number | undefined;
  /** A job returns to the queue if its worker is silent for 1.5 times this long. Default 10 s, and at least 500 ms. */
  readonly leaseMs?: number | undefined;
  /** Failed jobs that are older than this are deleted when another attempt fails. Default 30 days. */
  readonly keepFailedMs?: number | undefined;
  /** A cron pattern with five fields, or six if it begins with seconds. Each tick adds one job, whose payload is `null`. */
  readonly cron?: string | undefined;
  /** The time zone of `cron`, such as `Europe/Berlin`. Default UTC. */
  readonly timeZone?: string | undefined;
  /** What happens to the queue's unfinished jobs in a fork or a restored cluster. Default `hold`. */
  readonly inherited?: 'hold' | 'run' | undefined;
  /** Called for each failed attempt, and without `job` for the worker's own errors, which it retries. Default: a process warning. */
  readonly onError?: ((error: unknown, job: FailedAttempt | undefined) => void) | undefined;
}

type Defaulted = 'concurrency' | 'attempts' | 'timeoutMs' | 'leaseMs' | 'keepFailedMs';
export type WorkSettings = WorkOptions & Readonly<Record<Defaulted, number>> & { readonly name: string };

/** Keeps every time within the range of a Date. */
const MAX_DELAY_MS = 1e15;
const MAX_PAYLOAD_BYTES = 256 * 1024;

export type Rule = readonly [expected: string, isValid: (value: unknown) => boolean];

export const integer = (min: number, max: number = Number.MAX_SAFE_INTEGER): Rule => [
  max === Number.MAX_SAFE_INTEGER ? `an integer of at least ${min}` : `an integer from ${min} to ${max}`,
  value => Number.isInteger(value) && (value as number) >= min && (value as number) <= max,
];
export const oneOf = (...choices: string[]): Rule => [
  choices.map(choice => `'${choice}'`).join(' or '),
  value => choices.includes(value as string),
];
export const NAME: Rule = [`a string of 1 to ${MAX_NAME_LENGTH} characters, without NUL`, isStorableName];
/** It can be negative, because applications subtract the current time from a date. */
export const DELAY: Rule = [
  'a number of milliseconds',
  value => typeof value === 'number' && Math.abs(value) <= MAX_DELAY_MS,
];
export const FUNCTION: Rule = ['a function', value => typeof value === 'function'];
export const TIMEOUT: Rule = integer(0, MAX_TIMER_MS);
export const INHERITED: Rule = oneOf('hold', 'run');

const ADD_RULES: Record<keyof AddOptions, Rule> = {
  delayMs: DELAY,
  runAt: ['a valid Date', value => isDate(value) && !Number.isNaN(value.getTime())],
  priority: integer(1, 5),
  key: NAME,
};
const WORK_RULES: Record<keyof WorkOptions, Rule> = {
  concurrency: integer(1, 10_000),
  globalConcurrency: integer(1),
  attempts: integer(1),
  retryDelayMs: FUNCTION,
  timeoutMs: TIMEOUT,
  leaseMs: integer(500, MAX_TIMER_MS),
  keepFailedMs: integer(0),
  cron: NAME,
  timeZone: ["a time zone such as 'Europe/Berlin'", isTimeZone],
  inherited: INHERITED,
  onError: FUNCTION,
};

function isTimeZone(timeZone: unknown): boolean {
  try {
    return typeof timeZone === 'string' && Intl.DateTimeFormat('en', { timeZone }) !== undefined;
  } catch {
    return false;
  }
}

export function checkValue(what: string, value: unknown, [expected, isValid]: Rule): void {
  if (!isValid(value))
    throw usageError(`${what} must be ${expected}, not ${inspect(value, { depth: 0, maxStringLength: 40 })}`);
}

export function checkOptions(call: string, options: object, rules: Readonly<Record<string, Rule>>): void {
  checkValue(`the options of ${call}`, options, [
    'an object',
    value => typeof value === 'object' && value !== null && !isDate(value),
  ]);
  const unknown = unknownOptionError(call, options, Object.keys(rules));
  if (unknown !== undefined) throw unknown;
  for (const [name, value] of Object.entries(options))
    if (value !== undefined) checkValue(`the option "${name}" of ${call}`, value, rules[name]!);
}

export function workSettingsOf(name: string, options: WorkOptions): WorkSettings {
  checkOptions('work()', options, WORK_RULES);
  if (options.timeZone !== undefined && options.cron === undefined)
    throw usageError('the option "timeZone" of work() needs "cron"');
  const {
    concurrency = 10,
    attempts = 20,
    timeoutMs = 900_000,
    leaseMs = 10_000,
    keepFailedMs = 30 * 86_400_000,
  } = options;
  return { ...options, name, concurrency, attempts, timeoutMs, leaseMs, keepFailedMs };
}

let lastId = '';

/** Returns a UUIDv7. Those of one millisecond ascend too, so that jobs with the same time start in the order in which they were added. */
function newJobId(): string {
  const id = randomUUIDv7();
  if (id > lastId) return (lastId = id);
  const count = (Number.parseInt(lastId.slice(-12), 16) + 1) % 2 ** 48;
  return (lastId = lastId.slice(0, -12) + count.toString(16).padStart(12, '0'));
}

/** A UUIDv7 begins with its time, as 12 hexadecimal digits with a hyphen after the eighth. */
export const jobIdAt = (timeMs: number): string =>
  timeMs.toString(16).padStart(12, '0').replace(/^.{8}/, '$&-') + randomUUIDv7().slice(13);
export const timeOfJobId = (id: string): Date => new Date(Number.parseInt(id.slice(0, 13).replace('-', ''), 16));

type NewJob = [
  id: string,
  priority: number,
  runAt: number | null,
  delayMs: number,
  key: string | null,
  payload: string,
];

export function newJob(call: string, payload: unknown, options: AddOptions): NewJob {
  checkOptions(call, options, ADD_RULES);
  const { delayMs, runAt, priority = 3, key = null } = options;
  if (delayMs !== undefined && runAt !== undefined)
    throw usageError(`${call} takes "delayMs" or "runAt", but not both`);
  return [
    newJobId(),
    priority,
    runAt?.getTime() ?? null,
    Math.max(0, Math.ceil(delayMs ?? 0)),
    key,
    serializeJson(`the payload of ${call}`, payload, MAX_PAYLOAD_BYTES),
  ];
}
