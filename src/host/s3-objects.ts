/**
 * Objects in a bucket of S3, or of a server with the same protocol. Only the place that was named is ever connected to:
 * keys come from the caller, and nothing looks for them elsewhere.
 */

import { createHash } from 'node:crypto';
import { request as httpRequest, type IncomingMessage, type RequestOptions } from 'node:http';
import { request as httpsRequest } from 'node:https';
import aws4 from 'aws4';
import { DqliteError, messageOf } from '../lib/errors.ts';
import type { ByteRange, Clock, ListedObject, ListOptions, Objects, S3Location } from './types.ts';

/** A request that gets no byte for this long is tried again. */
const SILENCE_MS = 20_000;
/** Pauses between attempts, in milliseconds. After the last one the error is reported. */
const PAUSES_MS = [200, 500, 1000, 2000, 4000];
const MAX_ERROR_BYTES = 64 * 1024;
/** S3's limit for one listing and for one bulk delete. */
const PAGE_KEYS = 1000;
const PARALLEL_DELETES = 16;

/** What helps against errors that S3 names. */
const HINTS: Readonly<Record<string, string>> = {
  AccessDenied: 'the key may not do this: allow it to list, read, write and delete objects of the bucket',
  InvalidAccessKeyId: 'the server does not know this access key: check the file with the keys',
  SignatureDoesNotMatch: 'the secret key is wrong: check the file with the keys',
  RequestTimeTooSkewed: 'the clock of this machine is wrong: set it',
  NoSuchBucket: 'create the bucket, or correct its name',
  AuthorizationHeaderMalformed: 'name the region of the bucket',
  PermanentRedirect: 'the bucket is in another region: name its region or endpoint',
};

interface Request {
  readonly body?: Uint8Array;
  readonly headers?: Readonly<Record<string, string>> | undefined;
  /** Error statuses that the caller handles. */
  readonly accepted?: readonly number[];
}

interface Answer {
  readonly status: number;
  readonly body: Buffer;
}

export class S3Objects implements Objects {
  readonly name: string;
  readonly #location: S3Location;
  readonly #clock: Clock;
  readonly #endpoint: URL;
  readonly #bucket: string;
  /** Ends in a slash, unless it is empty. */
  readonly #prefix: string;

  /** Throws DqliteError CONFIGURATION for a wrong URL. */
  constructor(location: S3Location, clock: Clock) {
    const { url, region = 'us-east-1', endpoint = `https://s3.${region}.amazonaws.com` } = location;
    const [, bucket, path = ''] = /^s3:\/\/([^/]+)(?:\/(.*))?$/.exec(url) ?? [];
    if (bucket === undefined) {
      throw new DqliteError('CONFIGURATION', `${url} names no bucket`, { hint: 'write s3://bucket/path' });
    }
    if (!URL.canParse(endpoint) || !/^https?:$/.test(new URL(endpoint).protocol)) {
      throw new DqliteError('CONFIGURATION', `${endpoint} is no endpoint of S3`, {
        hint: 'write it with its protocol, such as https://s3.eu-central-1.amazonaws.com',
      });
    }
    this.name = url;
    this.#location = { ...location, region };
    this.#clock = clock;
    this.#endpoint = new URL(endpoint);
    this.#bucket = bucket;
    const trimmed = path.replace(/\/+$/, '');
    this.#prefix = trimmed === '' ? '' : `${trimmed}/`;
  }

  async list(folder: string, { after = '', limit = Infinity }: ListOptions = {}): Promise<ListedObject[]> {
    const prefix = this.#prefix + folder;
    const found: ListedObject[] = [];
    let last = after;
    let token: string | undefined;
    while (found.length < limit) {
      const query = new URLSearchParams({ 'list-type': '2', prefix, delimiter: '/' });
      query.set('max-keys', String(Math.min(PAGE_KEYS, limit - found.length)));
      if (token !== undefined) query.set('continuation-token', token);
      // "0" follows "/", so this skips the content of a subfolder.
      else if (last !== '') query.set('start-after', prefix + last.replace(/\/$/, '0'));
      const { body } = await this.#ask('GET', `/${this.#bucket}?${query.toString().replaceAll('+', '%20')}`, 'listed');
      const text = body.toString('utf8');
      if (!text.includes('<ListBucketResult')) throw this.#failure('listed', 'the answer is not one of S3');
      const before = found.length;
      let isNested = false;
      for (const { name: key, size } of listedIn(text)) {
        // A server that ignores the delimiter returns the content of subfolders.
        const name = key.slice(prefix.length).replace(/\/.*/s, '/');
        isNested = prefix + name !== key;
        if (name <= last) continue;
        found.push({ name, size: name.endsWith('/') ? 0 : size });
        last = name;
      }
      const next = /<NextContinuationToken>([^<]+)</.exec(text)?.[1];
      if (next === undefined) break;
      token = isNested && found.length > before ? undefined : fromXml(next);
    }
    return found.slice(0, limit);
  }

  async read(name: string, range?: ByteRange): Promise<Uint8Array | undefined> {
    const headers = range && { Range: `bytes=${range.offset}-${range.offset + range.size - 1}` };
    const { status, body } = await this.#ask('GET', this.#path(name), 'read', { headers, accepted: [404, 416] });
    if (status === 404 && errorCode(body) === 'NoSuchBucket') throw this.#refused('read', status, body);
    if (status === 404) return undefined;
    if (status === 416) return new Uint8Array();
    // A server may ignore the range.
    return range === undefined || status === 206 ? body : body.subarray(range.offset, range.offset + range.size);
  }

  async write(name: string, bytes: Uint8Array): Promise<void> {
    await this.#ask('PUT', this.#path(name), 'written', { body: bytes });
  }

  async remove(names: readonly string[]): Promise<void> {
    for (let start = 0; start < names.length; start += PAGE_KEYS) {
      const batch = names.slice(start, start + PAGE_KEYS);
      if (batch.length > 1 && (await this.#removeInBulk(batch))) continue;
      for (let i = 0; i < batch.length; i += PARALLEL_DELETES) {
        const paths = batch.slice(i, i + PARALLEL_DELETES).map(name => this.#path(name));
        await Promise.all(paths.map(path => this.#ask('DELETE', path, 'removed', { accepted: [404] })));
      }
    }
  }

  /** Returns false if the server does not support DeleteObjects or reports an error for any key. */
  async #removeInBulk(names: readonly string[]): Promise<boolean> {
    const keys = names.map(name => `<Object><Key>${toXml(this.#prefix + name)}</Key></Object>`);
    const body = Buffer.from(`<Delete><Quiet>true</Quiet>${keys.join('')}</Delete>`);
    const headers = { 'Content-MD5': createHash('md5').update(body).digest('base64'), 'Content-Type': 'text/xml' };
    const request = { body, headers, accepted: [400, 403, 404, 405, 501] };
    const text = (await this.#ask('POST', `/${this.#bucket}?delete=`, 'removed', request)).body.toString('utf8');
    return text.includes('<DeleteResult') && !text.includes('<Error>');
  }

  #path(name: string): string {
    return `/${this.#bucket}/${(this.#prefix + name).split('/').map(encodeURIComponent).join('/')}`;
  }

  /** Repeats what may succeed later. All requests can be repeated: the same name always has the same content. */
  async #ask(method: string, path: string, done: string, request: Request = {}): Promise<Answer> {
    const { accepted = [] } = request;
    for (let attempt = 0; ; attempt++) {
      const pauseMs = PAUSES_MS[attempt];
      let failure: DqliteError;
      try {
        const answer = await this.#send(method, path, request);
        if (answer.status < 300 || accepted.includes(answer.status)) return answer;
        failure = this.#refused(done, answer.status, answer.body);
        if (answer.status < 500 && answer.status !== 429 && answer.status !== 408) throw failure;
      } catch (error) {
        if (error instanceof DqliteError) throw error;
        failure = this.#failure(done, messageOf(error), error);
      }
      if (pauseMs === undefined) throw failure;
      await new Promise<void>(resolve => this.#clock.setTimer(pauseMs, resolve, true));
    }
  }

  #send(method: string, path: string, { body, headers }: Request): Promise<Answer> {
    const { region, keys } = this.#location;
    const { protocol, host, hostname, port, pathname } = this.#endpoint;
    const options = {
      ...{ method, service: 's3', region: region!, path: `${pathname.replace(/\/$/, '')}${path}`, host },
      headers: { ...headers, 'Content-Length': body?.length ?? 0, 'X-Amz-Content-Sha256': 'UNSIGNED-PAYLOAD' },
    };
    const signed = aws4.sign(options, {
      accessKeyId: keys.id,
      secretAccessKey: keys.secret,
      ...(keys.session === undefined ? {} : { sessionToken: keys.session }),
    });
    const send = protocol === 'https:' ? httpsRequest : httpRequest;
    const target = { ...(signed as RequestOptions), host: undefined, hostname: hostname.replace(/^\[|\]$/g, ''), port };
    return new Promise((resolve, reject) => {
      const request = send({ ...target, timeout: SILENCE_MS }, answer => void readAnswer(answer).then(resolve, reject));
      request.once('timeout', () => request.destroy(new Error(`no answer within ${SILENCE_MS / 1000} s`)));
      request.once('error', reject);
      request.end(body);
    });
  }

  #refused(done: string, status: number, body: Uint8Array): DqliteError {
    const code = errorCode(body);
    const reason = code === undefined ? `status ${status}` : `${code} (status ${status})`;
    return this.#failure(done, reason, undefined, code === undefined ? undefined : HINTS[code]);
  }

  #failure(done: string, reason: string, cause?: unknown, hint?: string): DqliteError {
    const message = `${this.name} could not be ${done} at ${this.#endpoint.host}: ${reason}`;
    return new DqliteError('IO', message, { cause, hint });
  }
}

async function readAnswer(answer: IncomingMessage): Promise<Answer> {
  const pieces: Buffer[] = [];
  for await (const piece of answer) pieces.push(piece as Buffer);
  return { status: answer.statusCode ?? 0, body: Buffer.concat(pieces) };
}

function errorCode(body: Uint8Array): string | undefined {
  const text = Buffer.from(body.buffer, body.byteOffset, Math.min(body.length, MAX_ERROR_BYTES)).toString('utf8');
  return /<Code>(\w+)<\/Code>/.exec(text)?.[1];
}

/** Returns the keys and common prefixes of a listing, sorted. */
function listedIn(text: string): ListedObject[] {
  return [...text.matchAll(/<(Contents|CommonPrefixes)>(.*?)<\/\1>/gs)]
    .map(([, , item]) => ({
      name: fromXml(/<(?:Key|Prefix)>([^<]*)</.exec(item!)?.[1] ?? ''),
      size: Number(/<Size>(\d+)</.exec(item!)?.[1] ?? 0),
    }))
    .toSorted((a, b) => (a.name < b.name ? -1 : 1));
}

function toXml(text: string): string {
  return text.replaceAll(/[&<>\r\n]/g, character => `&#${character.charCodeAt(0)};`);
}

function fromXml(text: string): string {
  const named: Readonly<Record<string, string>> = { amp: '&', lt: '<', gt: '>', quot: '"', apos: "'" };
  return text.replaceAll(/&(?:#(\d+)|#x([\da-f]+)|(\w+));/gi, (all, decimal?: string, hex?: string, name?: string) => {
    if (name !== undefined) return named[name] ?? all;
    return String.fromCodePoint(decimal === undefined ? Number.parseInt(hex!, 16) : Number(decimal));
  });
}
