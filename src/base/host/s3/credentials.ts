/** Validates, caches and renews S3 credentials from any source. */

import { isDate } from '../realm.ts';
import { DqliteError, messageOf } from '../../lib/errors.ts';
import { waitAtMost } from '../timers.ts';
import type { Clock, S3Keys, S3KeySource } from '../types.ts';

/** Credentials are renewed this long before they expire, or after half of their lifetime if that is later. */
const RENEWAL_MARGIN_MS = 5 * 60_000;
/** How long credentials without an expiry are used, and how long to wait after a failed renewal. */
const RECHECK_MS = 10_000;
/** The minimum interval between renewals that are triggered by the server rejecting the credentials. */
const MIN_RENEWAL_GAP_MS = 1000;
const CALLBACK_TIMEOUT_MS = 30_000;
/** Amazon's temporary access keys. The length matters, because users of other servers choose their own keys. */
const TEMPORARY_KEY = /^ASIA[A-Z0-9]{16}$/;

/** Validates credentials. Accepts the AWS SDK's field names too. Throws DqliteError CONFIGURATION, never quoting a key. */
export function validateCredentials(value: unknown, origin: string): S3Keys {
  const fields = (value ?? {}) as Record<string, unknown>;
  const { id = fields['accessKeyId'], secret = fields['secretAccessKey'] } = fields;
  const session = (fields['session'] ?? fields['sessionToken']) || undefined;
  const expires = fields['expires'] ?? fields['expiration'] ?? undefined;
  const isHeader = (text: unknown): text is string => typeof text === 'string' && /^[!-~]+$/.test(text);
  if (!isHeader(id) || typeof secret !== 'string' || secret === '' || (session !== undefined && !isHeader(session))) {
    throw new DqliteError(
      'CONFIGURATION',
      `${origin}: expected an access key and a secret key for S3, in ASCII without spaces`,
    );
  }
  if (session === undefined && TEMPORARY_KEY.test(id)) {
    throw new DqliteError('CONFIGURATION', `${origin}: the S3 access key is temporary, but has no session token`, {
      hint: "put the key's token where the key is: aws_session_token in a file, AWS_SESSION_TOKEN in the environment, or session in the API",
    });
  }
  if (expires === undefined) return { id, secret, session };
  if (isDate(expires) && !Number.isNaN(expires.getTime())) return { id, secret, session, expires };
  throw new DqliteError('CONFIGURATION', `${origin}: the expiry of the S3 credentials is not a valid Date`);
}

export class CredentialsCache {
  readonly #source: S3KeySource | undefined;
  readonly #clock: Clock;
  #credentials: S3Keys | undefined;
  #renewAtMs = -Infinity;
  #replacedAtMs = -Infinity;
  #renewal: Promise<S3Keys> | undefined = undefined;

  constructor(keys: S3Keys | S3KeySource, clock: Clock) {
    this.#source = typeof keys === 'function' ? keys : undefined;
    this.#credentials = typeof keys === 'function' ? undefined : keys;
    this.#clock = clock;
  }

  /** Returns valid credentials, and waits for a renewal only if none are cached. Rejects with DqliteError. */
  async get(): Promise<S3Keys> {
    const keys = this.#credentials;
    if (this.#source === undefined) return keys!;
    if (keys === undefined || (keys.expires?.getTime() ?? Infinity) <= this.#clock.wallMs()) return this.#renew();
    // Renew in the background. If renewal keeps failing, the first request after expiry reports the error.
    if (this.#clock.monotonicMs() >= this.#renewAtMs) this.#renew().catch(() => {});
    return keys;
  }

  /** Renews credentials that the server rejected. Returns whether different credentials are available. Rejects with DqliteError. */
  async replaceRejected(rejected: S3Keys): Promise<boolean> {
    if (this.#source === undefined) return false;
    const nowMs = this.#clock.monotonicMs();
    if (
      this.#credentials === rejected &&
      (this.#renewal !== undefined || nowMs - this.#replacedAtMs >= MIN_RENEWAL_GAP_MS)
    ) {
      this.#replacedAtMs = nowMs;
      await this.#renew();
    }
    const { id, secret, session } = this.#credentials!;
    return id !== rejected.id || secret !== rejected.secret || session !== rejected.session;
  }

  #renew(): Promise<S3Keys> {
    return (this.#renewal ??= this.#load().finally(() => (this.#renewal = undefined)));
  }

  async #load(): Promise<S3Keys> {
    const clock = this.#clock;
    let useMs = RECHECK_MS;
    try {
      const keys = await waitAtMost(clock, CALLBACK_TIMEOUT_MS, loadCredentials(this.#source!));
      if (keys === undefined) {
        throw new DqliteError(
          'TIMEOUT',
          `the S3 credentials callback did not finish within ${CALLBACK_TIMEOUT_MS / 1000} s`,
        );
      }
      const lifetimeMs = keys.expires === undefined ? 0 : keys.expires.getTime() - clock.wallMs();
      useMs = Math.max(useMs, lifetimeMs / 2, lifetimeMs - RENEWAL_MARGIN_MS);
      return (this.#credentials = keys);
    } finally {
      this.#renewAtMs = clock.monotonicMs() + useMs;
    }
  }
}

/** Runs a credentials callback and checks its result. Rejects with DqliteError. */
export async function loadCredentials(source: S3KeySource): Promise<S3Keys> {
  try {
    return validateCredentials(await source(), 'the credentials callback');
  } catch (error) {
    if (error instanceof DqliteError) throw error;
    throw new DqliteError('IO', `the S3 credentials callback failed: ${messageOf(error)}`, { cause: error });
  }
}

/** Splits `keys` off the options if it is a callback, which cannot be sent to another thread. */
export function splitKeySource<T extends { readonly keys?: S3Keys | S3KeySource | undefined }>(
  options: T,
): [T, S3KeySource | undefined] {
  return typeof options.keys === 'function' ? [{ ...options, keys: undefined }, options.keys] : [options, undefined];
}
