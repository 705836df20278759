/** HTTP and XML helpers for S3 and STS. Redirects are never followed, so only configured hosts are contacted. */

import { request as httpRequest, type IncomingHttpHeaders, type IncomingMessage } from 'node:http';
import { request as httpsRequest } from 'node:https';
import { socketLookup } from '../name-lookup.ts';

/** A request fails if no data is sent or received for this long. */
const IDLE_TIMEOUT_MS = 20_000;
const MAX_ERROR_BYTES = 64 * 1024;
const MAX_MESSAGE_CHARACTERS = 200;

export interface HttpRequest {
  /** The server to contact. Only the protocol, host name and port are used. */
  readonly origin: URL;
  readonly method: string;
  readonly path: string;
  readonly headers: Readonly<Record<string, string | number>>;
  readonly body?: Uint8Array | undefined;
}

export interface HttpResponse {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly body: Buffer;
}

export function sendHttpRequest(
  { origin, method, path, headers, body }: HttpRequest,
  signal?: AbortSignal,
): Promise<HttpResponse> {
  const { protocol, hostname, port } = origin;
  const options = {
    ...{ method, path, headers, port, hostname: hostname.replace(/^\[|\]$/g, '') },
    ...{ timeout: IDLE_TIMEOUT_MS, lookup: socketLookup({ timeoutMs: IDLE_TIMEOUT_MS, signal }), signal },
  };
  return new Promise((resolve, reject) => {
    const read = async (response: IncomingMessage): Promise<HttpResponse> => {
      const pieces = (await response.toArray()) as Buffer[];
      return { status: response.statusCode ?? 0, headers: response.headers, body: Buffer.concat(pieces) };
    };
    const request = (protocol === 'https:' ? httpsRequest : httpRequest)(options, response => {
      read(response).then(resolve, reject);
    });
    request.once('timeout', () => request.destroy(new Error(`no response within ${IDLE_TIMEOUT_MS / 1000} s`)));
    request.on('error', reject);
    request.end(body);
  });
}

/** Returns the text of the first element of this name. S3's responses are too regular to need a parser. */
export function xmlText(xml: string, name: string): string | undefined {
  const text = new RegExp(`<${name}(?:\\s[^>]*)?>([^<]*)</${name}>`).exec(xml)?.[1];
  const named: Readonly<Record<string, string>> = { amp: '&', lt: '<', gt: '>', quot: '"', apos: "'" };
  return text?.replaceAll(
    /&(?:#(\d{1,6})|#x([\da-f]{1,5})|([a-z]+));/gi,
    (all, decimal?: string, hex?: string, entity?: string) => {
      if (entity !== undefined) return Object.hasOwn(named, entity) ? named[entity]! : all;
      return String.fromCodePoint(decimal === undefined ? Number.parseInt(hex!, 16) : Number(decimal));
    },
  );
}

export const escapeXml = (text: string): string => text.replaceAll(/[&<>\r\n]/g, mark => `&#${mark.charCodeAt(0)};`);

/** Returns the text of an XML element in an error response, such as `Code`. */
export const errorField = ({ body }: HttpResponse, name: string): string | undefined =>
  xmlText(body.toString('utf8', 0, MAX_ERROR_BYTES), name)?.trim();

/** Returns the code, status and message of an error response, in one line. */
export function errorText(response: HttpResponse): string {
  const [code, message] = [errorField(response, 'Code'), errorField(response, 'Message')];
  const text = `${code === undefined ? `status ${response.status}` : `${code} (status ${response.status})`}${message ? `: ${message}` : ''}`;
  return text.replaceAll(/[\0-\x20]+/g, ' ').slice(0, MAX_MESSAGE_CHARACTERS);
}
