/** Signs and sends requests to one bucket, retries transient errors, and adds hints to permanent errors. */

import { createHash } from 'node:crypto';
import { setMaxListeners } from 'node:events';
import aws4 from 'aws4';
import { DqliteError } from '../../lib/errors.ts';
import { resolveS3Address, encodeSegment, type S3Address } from './address.ts';
import { CredentialsCache } from './credentials.ts';
import { errorField, errorText, sendHttpRequest, type HttpRequest, type HttpResponse } from './http.ts';
import { errorCodeOf, systemErrorText } from '../system-text.ts';
import { sleep } from '../timers.ts';
import type { Clock, S3Keys, S3Location } from '../types.ts';

/** The delays between attempts. The error is reported once they are used up. */
const RETRY_DELAYS_MS = [200, 500, 1000, 2000, 4000];
/** Bodies are hashed in slices of this size (about 1 ms each), so that the node can serve clients between slices. */
const HASH_SLICE_BYTES = 256 * 1024;

/** Error codes to retry despite a status below 500: S3 documents them as retryable, or they mean damage in transit. */
const TRANSIENT_CODES =
  /^(?:RequestTimeout|OperationAborted|ConditionalRequestConflict|SlowDown|IncompleteBody|BadDigest|XAmzContentSHA256Mismatch)$/;
const EXPIRED_TOKEN_CODES = /^(?:ExpiredToken|InvalidToken|TokenRefreshRequired)$/;

const HINT_BY_CODE: Readonly<Record<string, string>> = {
  AccessDenied:
    'check the credentials, and make sure that they have permission to list, read, write and delete objects in the bucket',
  InvalidAccessKeyId: 'the server does not recognize this access key: check the credentials and the endpoint',
  SignatureDoesNotMatch:
    'the secret key is wrong, or a proxy modifies the request: proxies must preserve the Host header',
  ExpiredToken:
    'renew the credentials. A credentials file is reloaded automatically; environment variables require a restart',
  InvalidToken: 'the session token does not belong to the access key: check the credentials',
  RequestTimeTooSkewed: "this machine's clock is wrong: synchronize it",
  NotImplemented: 'the server does not support this request. A witness requires conditional writes (If-None-Match)',
  NoSuchBucket: 'create the bucket, or correct its name',
  AuthorizationHeaderMalformed: 'set the region option to the region of the bucket',
  PermanentRedirect: 'the bucket is in another region: correct the region or endpoint option',
  InvalidObjectState:
    'a lifecycle rule has moved the object to an archive storage class: restore the object in S3, and remove the rule',
};

export interface S3Request {
  readonly method: 'GET' | 'PUT' | 'POST' | 'DELETE';
  /** The object's full key, including the prefix. Undefined for a request to the bucket itself. */
  readonly key?: string;
  readonly query?: Readonly<Record<string, string>>;
  readonly headers?: Readonly<Record<string, string>> | undefined;
  readonly body?: Uint8Array;
}

export interface S3Operation<T> extends S3Request {
  /** The past participle for the error message "could not be ...", such as "listed". */
  readonly pastTense: string;
  /** Returns the result, or undefined for an error response. A throw (malformed response) causes a retry. */
  readonly parse: (response: HttpResponse) => T | undefined;
}

/** Returns the signed HTTP request. `digests` contains the headers with the hashes of the body. */
export function signedRequest(
  { bucket, region }: S3Address,
  { method, key, query, headers, body }: S3Request,
  digests: Readonly<Record<string, string>>,
  { id, secret, session }: S3Keys,
): HttpRequest {
  const path =
    key === undefined
      ? bucket.pathname
      : [bucket.pathname.replace(/\/$/, ''), ...key.split('/').map(encodeSegment)].join('/');
  const parameters = Object.entries(query ?? {}).map(([name, value]) => `${name}=${encodeSegment(value)}`);
  const signed = aws4.sign(
    {
      ...{ method, region, service: 's3', host: bucket.host, headers: { ...headers, ...digests } },
      path: parameters.length === 0 ? path : `${path}?${parameters.join('&')}`,
    },
    { accessKeyId: id, secretAccessKey: secret, ...(session === undefined ? {} : { sessionToken: session }) },
  );
  // Proxies drop or rewrite Content-Length, so it is not signed.
  const length = body === undefined ? {} : { 'Content-Length': body.length };
  return {
    origin: bucket,
    method,
    path: signed.path!,
    headers: { ...(signed.headers as Record<string, string>), ...length },
    body,
  };
}

/** Returns the body's hash headers. Object Lock and bulk deletes need Content-MD5, and some servers reject unsigned bodies. */
async function digestHeaders(body: Uint8Array | undefined, clock: Clock): Promise<Record<string, string>> {
  if (body === undefined) return {};
  const [md5, sha256] = [createHash('md5'), createHash('sha256')];
  for (let offset = 0; offset < body.length; offset += HASH_SLICE_BYTES) {
    if (offset > 0) await new Promise<void>(resolve => clock.defer(resolve));
    for (const hash of [md5, sha256]) hash.update(body.subarray(offset, offset + HASH_SLICE_BYTES));
  }
  return { 'Content-MD5': md5.digest('base64'), 'X-Amz-Content-Sha256': sha256.digest('hex') };
}

export class S3Client {
  readonly address: S3Address;
  readonly #name: string;
  readonly #credentials: CredentialsCache;
  readonly #clock: Clock;
  readonly #closeController = new AbortController();

  /** Throws DqliteError CONFIGURATION. */
  constructor(location: S3Location, clock: Clock) {
    this.address = resolveS3Address(location);
    this.#name = location.url;
    this.#credentials = new CredentialsCache(location.keys, clock);
    this.#clock = clock;
    setMaxListeners(0, this.#closeController.signal);
  }

  /** Aborts all requests. A request that is waiting to retry fails when its delay ends. */
  close(): void {
    this.#closeController.abort(new DqliteError('CLOSED', `the archive ${this.#name} was closed`));
  }

  /** Sends a request with retries, which are safe because an object's content never changes. Rejects with DqliteError. */
  async run<T>(operation: S3Operation<T>): Promise<T> {
    const { pastTense, parse, body } = operation;
    const digests = await digestHeaders(body, this.#clock);
    const { signal } = this.#closeController;
    let hasRenewed = false;
    for (let attempt = 0; ; attempt++) {
      signal.throwIfAborted();
      const keys = await this.#credentials.get();
      let response: HttpResponse | undefined;
      let failure: DqliteError;
      try {
        response = await sendHttpRequest(signedRequest(this.address, operation, digests, keys), signal);
        const result = parse(response);
        if (result !== undefined) return result;
        failure = this.operationError(
          pastTense,
          errorText(response),
          hintFor(operation, response, this.address.region),
        );
      } catch (error) {
        signal.throwIfAborted();
        response = undefined;
        const hint = /CERT|SIGNATURE/.test(errorCodeOf(error))
          ? 'to trust a private CA, set NODE_EXTRA_CA_CERTS'
          : undefined;
        failure = this.operationError(pastTense, systemErrorText(error), hint, error);
      }
      if (response !== undefined && !isTransient(response)) {
        if (hasRenewed || !rejectsCredentials(response) || !(await this.#credentials.replaceRejected(keys)))
          throw failure;
        hasRenewed = true;
        continue;
      }
      const pauseMs = RETRY_DELAYS_MS[attempt];
      if (pauseMs === undefined) throw failure;
      await sleep(this.#clock, pauseMs, true);
    }
  }

  operationError(pastTense: string, reason: string, hint?: string, cause?: unknown): DqliteError {
    const message = `${this.#name} could not be ${pastTense} at ${this.address.bucket.host}: ${reason}`;
    return new DqliteError('IO', message, { cause, hint });
  }
}

function isTransient(response: HttpResponse): boolean {
  const { status } = response;
  return (
    (status >= 500 && status !== 501) ||
    status === 429 ||
    status === 408 ||
    TRANSIENT_CODES.test(errorField(response, 'Code') ?? '')
  );
}

const rejectsCredentials = (response: HttpResponse): boolean =>
  response.status === 401 || response.status === 403 || EXPIRED_TOKEN_CODES.test(errorField(response, 'Code') ?? '');

function hintFor({ key }: S3Request, response: HttpResponse, region: string): string | undefined {
  const actual = response.headers['x-amz-bucket-region'] ?? errorField(response, 'Region');
  if (typeof actual === 'string' && /^[\w-]+$/.test(actual) && actual !== region && response.status <= 400) {
    return `the bucket is in region ${actual}, not ${region}: correct the region setting`;
  }
  const code = errorField(response, 'Code');
  // The server has taken the bucket's name for an object's key.
  if (code === 'NoSuchKey' && key === undefined)
    return "if the endpoint includes the bucket's name, remove the name there: it belongs only in the s3:// URL";
  if (code !== undefined) return Object.hasOwn(HINT_BY_CODE, code) ? HINT_BY_CODE[code] : undefined;
  return response.status < 500
    ? 'this is not an S3 response: check the endpoint, its protocol, and any proxy in front of it'
    : undefined;
}
