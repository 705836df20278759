/**
 * Resolves host names and SRV records, so that a name without an answer delays no other (design rules, "Name lookups"). The
 * system's resolver runs in libuv's thread pool, by default two lookups at a time, and cannot be canceled.
 */

import dns, { type LookupAddress, type SrvRecord } from 'node:dns';
import { readFileSync } from 'node:fs';
import type { LookupFunction } from 'node:net';
import { hostname } from 'node:os';
import { realClock } from './real-clock.ts';
import { errorCodeOf } from './system-text.ts';
import type { Timer } from './types.ts';

/** Callers get the last good answer once a lookup has taken this long. */
const OVERDUE_MS = 250;
const PROBE_TIMING: QueryTiming = { retryMs: 600, timeoutMs: 2000 };
/** A retry discards the answer to the previous attempt, and the system's resolver is no fallback for SRV records. */
const SRV_TIMING: QueryTiming = { retryMs: 3000, timeoutMs: 10_000 };
/** The pause after an unanswered probe. */
const SILENT_PAUSE_MS = 1000;
/** The system's resolver gets a silent name again this long after it has failed on that name. */
const SILENT_RETRY_MS = 60_000;
const SETTINGS_MAX_AGE_MS = 5000;
const MAX_NAMES = 1000;
/** The name server has answered that the name has no such record. */
const NOT_FOUND_CODES = ['ENOTFOUND', 'ENODATA'];

interface QueryTiming {
  readonly retryMs: number;
  readonly timeoutMs: number;
}

export interface LookupLimits {
  readonly timeoutMs: number;
  /** Whether the last good answer must not replace a current one. */
  readonly mustBeCurrent?: boolean;
  /** Ends the wait, which keeps the process alive. It is checked after each unanswered probe. */
  readonly signal?: AbortSignal | undefined;
}

interface Waiter<Answer> extends LookupLimits {
  readonly timer: Timer;
  resolve(answer: Answer): void;
  reject(error: unknown): void;
}

/** A name's last good answer, and the callers that wait for the next one. */
abstract class CachedName<Answer> {
  protected readonly name: string;
  protected readonly waiters = new Set<Waiter<Answer>>();
  #lastGood: Answer | undefined = undefined;
  #overdueTimer: Timer | undefined = undefined;
  #isOverdue = false;

  constructor(name: string) {
    this.name = name;
  }

  /** Starts a lookup unless one is pending. Never rejects. */
  protected abstract refresh(): Promise<void>;

  resolve(limits: LookupLimits): Promise<Answer> {
    return new Promise((resolve, reject) => {
      const expire = (): void => {
        const error = new Error(`the lookup of ${this.name} got no answer within ${limits.timeoutMs} ms`);
        this.#take(waiter).reject(Object.assign(error, { code: 'EAI_AGAIN' }));
      };
      const waiter = { ...limits, resolve, reject, timer: realClock.setTimer(limits.timeoutMs, expire, true) };
      this.waiters.add(waiter);
      if (this.#isOverdue) this.#useLastGood();
      this.#overdueTimer ??= realClock.setTimer(OVERDUE_MS, () => {
        this.#isOverdue = true;
        this.#useLastGood();
      });
      void this.refresh();
    });
  }

  protected rejectAborted(): void {
    for (const waiter of this.waiters)
      if (waiter.signal?.aborted === true) this.#take(waiter).reject(waiter.signal.reason);
  }

  protected remember(answer: Answer): void {
    this.#lastGood = answer;
    if (this.#isOverdue) this.#useLastGood();
  }

  /** Passes the outcome of a lookup to all waiters. Resolves with whether it has succeeded. */
  protected async deliver(lookup: Promise<Answer>): Promise<boolean> {
    try {
      const answer = (this.#lastGood = await lookup);
      for (const waiter of this.waiters) this.#take(waiter).resolve(answer);
      return true;
    } catch (error) {
      // The address of a deleted name may belong to another machine by now.
      if (NOT_FOUND_CODES.includes(errorCodeOf(error))) this.#lastGood = undefined;
      this.#useLastGood();
      for (const waiter of this.waiters) this.#take(waiter).reject(error);
      return false;
    } finally {
      this.#overdueTimer?.cancel();
      this.#overdueTimer = undefined;
      this.#isOverdue = false;
    }
  }

  #useLastGood(): void {
    if (this.#lastGood === undefined) return;
    for (const waiter of this.waiters) if (waiter.mustBeCurrent !== true) this.#take(waiter).resolve(this.#lastGood);
  }

  #take(waiter: Waiter<Answer>): Waiter<Answer> {
    waiter.timer.cancel();
    this.waiters.delete(waiter);
    return waiter;
  }
}

class ServiceName extends CachedName<SrvRecord[]> {
  #isPending = false;

  protected async refresh(): Promise<void> {
    if (this.#isPending) return;
    this.#isPending = true;
    const query = withResolver(SRV_TIMING, resolver => {
      // The application may have called `dns.setServers`.
      const servers = dns.promises.getServers();
      if (servers.join() !== resolver.getServers().join()) resolver.setServers(servers);
      return resolver.resolveSrv(this.name);
    });
    await this.deliver(query.finally(() => (this.#isPending = false)));
  }
}

class HostName extends CachedName<LookupAddress[]> {
  /** Silent names together occupy at most one thread of the pool. */
  static #isSilentLookupPending = false;
  #isProbing = false;
  #isPending = false;
  /** The number of unanswered probes in a row. */
  #silentProbes = 0;
  #nextSilentLookupMs = -Infinity;

  protected async refresh(): Promise<void> {
    if (this.#isProbing) return;
    this.#isProbing = true;
    const addresses = await probeNameServer(this.name);
    this.#isProbing = false;
    this.#silentProbes = addresses === 'silent' ? this.#silentProbes + 1 : 0;
    if (addresses === 'silent') return void realClock.setTimer(SILENT_PAUSE_MS, () => void this.#retrySilentName());
    if (addresses.length > 0) this.remember(addresses.map(address => ({ address, family: 4 })));
    if (!this.#isPending) await this.#askSystem();
  }

  /** The system's resolver has the last word, because it waits longer and may have a cache. */
  async #retrySilentName(): Promise<void> {
    this.rejectAborted();
    if (this.waiters.size > 0) void this.refresh();
    else if (this.#silentProbes < 2) return; // A command that tried the name once must be able to exit.
    if (this.#isPending || HostName.#isSilentLookupPending || realClock.monotonicMs() < this.#nextSilentLookupMs)
      return;
    HostName.#isSilentLookupPending = true;
    if (!(await this.#askSystem())) this.#nextSilentLookupMs = realClock.monotonicMs() + SILENT_RETRY_MS;
    HostName.#isSilentLookupPending = false;
  }

  #askSystem(): Promise<boolean> {
    this.#isPending = true;
    // These are the hints of `net.connect`.
    const options = { all: true, hints: process.platform === 'win32' ? 0 : dns.ADDRCONFIG } as const;
    const lookup = new Promise<LookupAddress[]>((resolve, reject) =>
      dns.lookup(this.name, options, (error, addresses) => (error ? reject(error) : resolve(addresses))),
    );
    return this.deliver(lookup.finally(() => (this.#isPending = false)));
  }
}

const hostNames = new Map<string, HostName>();
const serviceNames = new Map<string, ServiceName>();

/** Returns the entry of a name, and evicts the least recently used one if there are too many. */
function entryOf<Entry>(entries: Map<string, Entry>, name: string, Kind: new (name: string) => Entry): Entry {
  const entry = entries.get(name) ?? new Kind(name);
  entries.delete(name);
  entries.set(name, entry);
  if (entries.size > MAX_NAMES) entries.delete(entries.keys().next().value!);
  return entry;
}

export function lookUpHost(name: string, limits: LookupLimits): Promise<readonly LookupAddress[]> {
  return entryOf(hostNames, name, HostName).resolve(limits);
}

export function lookUpService(name: string, limits: LookupLimits): Promise<readonly SrvRecord[]> {
  return entryOf(serviceNames, name, ServiceName).resolve(limits);
}

/** Returns the `lookup` option for a socket or an HTTP request. */
export function socketLookup(limits: LookupLimits): LookupFunction {
  return (name, { all }, done) =>
    void lookUpHost(name, limits).then(
      addresses =>
        all === true ? done(null, [...addresses]) : done(null, addresses[0]!.address, addresses[0]!.family),
      (error: Error) => done(error, []),
    );
}

// --- Direct queries, which need no thread ---------------------------------------------------------------------------

async function withResolver<T>(
  { retryMs, timeoutMs }: QueryTiming,
  query: (resolver: dns.promises.Resolver) => Promise<T>,
): Promise<T> {
  const resolver = new dns.promises.Resolver({ timeout: retryMs, tries: 4 });
  const timer = realClock.setTimer(timeoutMs, () => resolver.cancel());
  try {
    return await query(resolver);
  } finally {
    timer.cancel();
  }
}

/** Sends the queries that the system's resolver would send, to learn whether it would hang. Resolves with any IPv4 addresses. */
async function probeNameServer(name: string): Promise<string[] | 'silent'> {
  const queries = queriesFor(name.toLowerCase());
  if (queries.length === 0) return [];
  return withResolver(PROBE_TIMING, async resolver => {
    for (const query of queries) {
      try {
        const addresses = await resolver.resolve4(query);
        // Any other source may override the name server, so the answer then only shows that it is not silent.
        return hostSources().slice(0, 2).join(' ') === 'files dns' ? addresses : [];
      } catch (error) {
        if (errorCodeOf(error) !== 'ENOTFOUND') throw error;
      }
    }
    return [];
  }).catch((error: unknown) => (['ETIMEOUT', 'ECANCELLED'].includes(errorCodeOf(error)) ? 'silent' : []));
}

/** Applies the search list as resolv.conf(5) describes. Returns nothing if the system may resolve the name without DNS. */
function queriesFor(name: string): string[] {
  const isOtherRuntime = 'bun' in process.versions || 'deno' in process.versions;
  if (name === 'localhost' || process.platform !== 'linux' || isOtherRuntime) return [];
  if (['LOCALDOMAIN', 'RES_OPTIONS', 'HOSTALIASES'].some(variable => variable in process.env)) return [];
  const settings = readSettings('/etc/resolv.conf');
  if (settings === '' || !reachesNameServer(name.replace(/\.$/, ''))) return [];
  if (name.endsWith('.')) return [name];
  const domains = [...settings.matchAll(/^(?:search|domain) (.*)/gm)].at(-1)?.[1]!.match(/\w\S*/g) ?? [];
  const searched = domains.map(domain => `${name}.${domain}`);
  const minDots = Number([...settings.matchAll(/ ndots:(\d+)/g)].at(-1)?.[1] ?? 1);
  return name.split('.').length > minDots ? [name, ...searched] : [...searched, name];
}

/** Returns the sources of host names in nsswitch.conf(5), without their actions. */
function hostSources(): string[] {
  const line = /^hosts:(.*)/m.exec(readSettings('/etc/nsswitch.conf'))?.[1] ?? 'files dns';
  return line.replaceAll(/\[.*?\]/g, ' ').match(/\S+/g) ?? [];
}

/** Whether the system needs DNS for a name. A silent name server must not delay a name that an earlier source resolves. */
function reachesNameServer(name: string): boolean {
  if (readSettings('/etc/hosts').includes(` ${name} `)) return false;
  const isOwn = name === hostname().toLowerCase() || name.endsWith('.localhost');
  const isMulticast = name.endsWith('.local');
  const mayResolve = (source: string): boolean => {
    if (source === 'myhostname') return isOwn;
    if (source === 'mymachines') return !name.includes('.');
    return /^mdns[46]?_minimal$/.test(source) ? isMulticast : source !== 'files';
  };
  const source = hostSources().find(mayResolve);
  return source === 'dns' || (source === 'resolve' && !isOwn && !isMulticast);
}

const settingsFiles = new Map<string, { readonly text: string; readonly readMs: number }>();

/** Returns a file in lower case, without comments, and with one space after each word. An unreadable file is empty. */
function readSettings(file: string): string {
  const cached = settingsFiles.get(file);
  const readMs = realClock.monotonicMs();
  if (cached !== undefined && readMs - cached.readMs < SETTINGS_MAX_AGE_MS) return cached.text;
  try {
    const withoutComments = readFileSync(file, 'latin1').replaceAll(/[#;].*|$/gm, ' ');
    const text = withoutComments.replaceAll(/[ \t]+/g, ' ').toLowerCase();
    settingsFiles.set(file, { text, readMs });
    return text;
  } catch {
    return '';
  }
}
