/** An object store in a bucket of S3 or an S3-compatible server. */

import { S3Client } from './client.ts';
import { xmlText, errorField, escapeXml, type HttpResponse } from './http.ts';
import type { ByteRange, Clock, ListedObject, ListOptions, ObjectStore, S3Location } from '../types.ts';

/** S3's limit for one listing and for one bulk delete. */
const MAX_KEYS_PER_REQUEST = 1000;
const PARALLEL_DELETES = 16;
/** The limit for consecutive pages without new objects, which long runs of delete markers produce in a versioned bucket. */
const MAX_EMPTY_PAGES = 1000;

interface ListingPage {
  /** The objects on this page. Their names are full keys, including the prefix. */
  readonly objects: readonly ListedObject[];
  readonly isTruncated: boolean;
  readonly token: string | undefined;
}

export class S3ObjectStore implements ObjectStore {
  readonly name: string;
  readonly #client: S3Client;
  readonly #prefix: string;

  /** Throws DqliteError CONFIGURATION. */
  constructor(location: S3Location, clock: Clock) {
    this.#client = new S3Client(location, clock);
    this.name = location.url;
    this.#prefix = this.#client.address.prefix;
  }

  close(): Promise<void> {
    return Promise.resolve(this.#client.close());
  }

  /** Lists all pages. Rejects if the listing is incomplete, because it would look like an older archive. */
  async list(directory: string, { after = '', limit = Infinity }: ListOptions = {}): Promise<ListedObject[]> {
    const prefix = this.#prefix + directory;
    const found = new Map<string, number>();
    const idleTokens = new Set<string>();
    let last = after;
    let token: string | undefined;
    while (found.size < limit) {
      const query: Record<string, string> = { 'list-type': '2', prefix, delimiter: '/' };
      query['max-keys'] = String(Math.min(MAX_KEYS_PER_REQUEST, limit - found.size));
      if (token !== undefined) query['continuation-token'] = token;
      // "0" sorts right after "/", so this skips the content of a subdirectory.
      else if (last !== '') query['start-after'] = prefix + last.replace(/\/$/, '0');
      const page = await this.#client.run({ method: 'GET', query, pastTense: 'listed', parse: parseListPage });
      const { size: before } = found;
      let isNested = false;
      for (const { name: key, size } of page.objects) {
        if (!key.startsWith(prefix))
          throw this.#client.operationError('listed', `the listing of ${prefix} contains the unexpected key ${key}`);
        // A server that ignores the delimiter returns the content of subdirectories.
        const name = key.slice(prefix.length).replace(/\/.*/s, '/');
        isNested = prefix + name !== key;
        if (name > after) found.set(name, name.endsWith('/') ? 0 : size);
        if (name > last) last = name;
      }
      if (!page.isTruncated) break;
      if (found.size > before) {
        idleTokens.clear();
        token = isNested ? undefined : page.token;
        continue;
      }
      ({ token } = page);
      if (token === undefined || idleTokens.has(token) || idleTokens.add(token).size > MAX_EMPTY_PAGES) {
        const hint =
          'the server must support ListObjectsV2. In a versioned bucket, add a lifecycle rule that removes expired delete markers';
        throw this.#client.operationError(
          'listed',
          'the listing is truncated, and the server did not return the next page',
          hint,
        );
      }
    }
    return [...found.keys()]
      .sort()
      .slice(0, limit)
      .map(name => ({ name, size: found.get(name)! }));
  }

  async read(name: string, range?: ByteRange): Promise<Uint8Array | undefined> {
    const headers = range && { Range: `bytes=${range.offset}-${range.offset + range.size - 1}` };
    const request = { method: 'GET', key: this.#prefix + name, headers, pastTense: 'read' } as const;
    const parse = (response: HttpResponse): Uint8Array | null | undefined => {
      const { status, body } = response;
      if (isMissing(response)) return null;
      if (range === undefined) return status === 200 ? body : undefined;
      if (status === 416) return new Uint8Array();
      // A server may ignore the range.
      if (status === 200) return body.subarray(range.offset, range.offset + range.size);
      return status === 206 ? validateRange(response, range) : undefined;
    };
    const result = await this.#client.run({
      ...request,
      parse: response => (isDenied(response) ? 'denied' : parse(response)),
    });
    if (result !== 'denied') return result ?? undefined;
    // If a policy restricts listing to a prefix, some servers report a missing object as access denied.
    if (await this.#listingConfirmsAbsent(request.key)) return undefined;
    return (await this.#client.run({ ...request, parse })) ?? undefined;
  }

  async #listingConfirmsAbsent(key: string): Promise<boolean> {
    const query = { 'list-type': '2', prefix: key, 'max-keys': '1' };
    const { objects, isTruncated } = await this.#client.run({
      method: 'GET',
      query,
      pastTense: 'listed',
      parse: parseListPage,
    });
    return objects.length === 0 ? !isTruncated : objects.every(({ name }) => name !== key);
  }

  async write(name: string, body: Uint8Array): Promise<void> {
    await this.#client.run({
      method: 'PUT',
      key: this.#prefix + name,
      body,
      pastTense: 'written',
      parse: parseSuccess,
    });
  }

  /** Uses a conditional PUT. A server may answer the loser of a race with 409 or 500; the client retries and then gets 412. */
  create(name: string, body: Uint8Array): Promise<boolean> {
    return this.#client.run({
      ...{ method: 'PUT', key: this.#prefix + name, headers: { 'If-None-Match': '*' }, body, pastTense: 'written' },
      parse: response => (response.status === 412 ? false : parseSuccess(response)),
    });
  }

  async remove(names: readonly string[]): Promise<void> {
    const parse = (response: HttpResponse): true | undefined => isMissing(response) || parseSuccess(response);
    for (let start = 0; start < names.length; start += MAX_KEYS_PER_REQUEST) {
      const keys = names.slice(start, start + MAX_KEYS_PER_REQUEST).map(name => this.#prefix + name);
      if (keys.length > 1 && (await this.#removeInBulk(keys))) continue;
      for (let i = 0; i < keys.length; i += PARALLEL_DELETES) {
        const some = keys.slice(i, i + PARALLEL_DELETES);
        await Promise.all(some.map(key => this.#client.run({ method: 'DELETE', key, pastTense: 'removed', parse })));
      }
    }
  }

  /** Returns false if the server does not support DeleteObjects or reports an error for any key. */
  #removeInBulk(keys: readonly string[]): Promise<boolean> {
    const objects = keys.map(key => `<Object><Key>${escapeXml(key)}</Key></Object>`);
    return this.#client.run({
      ...{ method: 'POST', query: { delete: '' }, headers: { 'Content-Type': 'text/xml' }, pastTense: 'removed' },
      body: Buffer.from(`<Delete><Quiet>true</Quiet>${objects.join('')}</Delete>`),
      parse: ({ status, body }) => {
        if (status >= 300) return [400, 403, 404, 405, 501].includes(status) ? false : undefined;
        return /<\/DeleteResult>|<DeleteResult[^>]*\/>/.test(body.toString()) && !body.includes('<Error>');
      },
    });
  }
}

/** Returns whether S3 reports a missing object. Excludes the 404 page of a proxy whose backend is down. */
const isMissing = (response: HttpResponse): boolean =>
  response.status === 404 && (response.body.length === 0 || errorField(response, 'Code') === 'NoSuchKey');

const isDenied = (response: HttpResponse): boolean =>
  response.status === 403 && errorField(response, 'Code') === 'AccessDenied';

/** Returns true if S3 reports success. HTML is a failure: a login page at the endpoint returns 200 but stores nothing. */
const parseSuccess = ({ status, body }: HttpResponse): true | undefined =>
  (status < 300 && !/<(?:Error|html|!doctype html)/i.test(body.toString())) || undefined;

function validateRange({ headers, body }: HttpResponse, { offset, size }: ByteRange): Uint8Array {
  const [, first, total] = /^bytes (\d+)-\d+\/(\d+|\*)$/.exec(headers['content-range'] ?? '') ?? [];
  const expected = total === '*' ? body.length : Math.min(size, Number(total) - offset);
  if (first === undefined || (Number(first) === offset && body.length === expected)) return body;
  throw new Error(
    `the server sent ${body.length} bytes at offset ${first}, but ${expected} bytes at offset ${offset} were expected`,
  );
}

function parseListPage({ status, body }: HttpResponse): ListingPage | undefined {
  const xml = body.toString();
  if (status !== 200 || !xml.includes('<ListBucketResult')) return undefined;
  // The API reference warns that a response with status 200 can contain invalid XML.
  if (!/<\/ListBucketResult>|<ListBucketResult[^>]*\/>/.test(xml)) throw new Error('the listing is incomplete');
  const isEncoded = xmlText(xml, 'EncodingType') === 'url';
  const objects = [...xml.matchAll(/<(Contents|CommonPrefixes)>(.*?)<\/\1>/gs)].flatMap(([, kind, item]) => {
    // Some servers put all prefixes into one element.
    const parts = kind === 'Contents' ? [item!] : item!.split(/(?=<Prefix>)/).filter(part => part.trim() !== '');
    return parts.map(part => {
      const key = xmlText(part, kind === 'Contents' ? 'Key' : 'Prefix');
      if (key === undefined) throw new Error('the listing has an entry without a key');
      return {
        name: isEncoded ? decodeURIComponent(key.replaceAll('+', ' ')) : key,
        size: Number(xmlText(part, 'Size') ?? 0),
      };
    });
  });
  const token = xmlText(xml, 'NextContinuationToken') || undefined;
  const flag = xmlText(xml, 'IsTruncated')?.trim().toLowerCase();
  return {
    objects: objects.sort((a, b) => (a.name < b.name ? -1 : 1)),
    isTruncated: flag === undefined ? token !== undefined : flag !== 'false',
    token,
  };
}
