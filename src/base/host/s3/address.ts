/** Turns an `s3://` URL and its options into the host and path of requests. */

import { isIP } from 'node:net';
import { DqliteError } from '../../lib/errors.ts';
import { redactUrl } from '../../lib/redact.ts';
import type { S3Location } from '../types.ts';

type EndpointSettings = Pick<S3Location, 'endpoint' | 'region' | 'addressing'>;

export interface S3Url extends EndpointSettings {
  readonly bucket: string;
  /** Ends in a slash, unless it is empty. */
  readonly prefix: string;
}

export interface S3Address {
  /** The URL of the bucket. Its path ends in a slash only with virtual-hosted-style addressing. */
  readonly bucket: URL;
  readonly prefix: string;
  readonly region: string;
}

const configurationError = (message: string, hint: string): DqliteError =>
  new DqliteError('CONFIGURATION', message, { hint });

/** Parses an s3:// URL. Like Amazon's tools, it does not percent-decode the path. Throws DqliteError CONFIGURATION. */
export function parseS3Url(url: string): S3Url {
  if (/^s3:\/\/[^/]*:.*@|^s3:\/\/[^/]*@/.test(url)) {
    throw configurationError(
      'the s3:// URL contains credentials',
      'put the credentials in a file or in environment variables, because the URL appears in logs',
    );
  }
  const [, bucket, path = '', query] = /^s3:\/\/([^/?]+)(?:\/(.*?))?(?:\?([\w-]+=.*))?$/s.exec(url) ?? [];
  if (bucket === undefined)
    throw configurationError(`${redactUrl(url)} does not specify a bucket`, 'use s3://bucket/path');
  if (/:\d+$/.test(bucket) || isAmazonHost(bucket)) {
    throw configurationError(
      `${redactUrl(url)} has a host name in place of the bucket name`,
      'use s3://bucket/path, and pass the host as the endpoint',
    );
  }
  if (bucket.endsWith('--x-s3')) {
    throw configurationError(
      `${bucket} is a directory bucket, which is not supported because its listings are unsorted`,
      'use a general purpose bucket',
    );
  }
  const found: { -readonly [Name in keyof S3Url]: S3Url[Name] } = { bucket, prefix: path };
  for (const [name, value] of new URLSearchParams(query)) {
    const key = name.toLowerCase().replaceAll(/[-_]/g, '');
    if (key === 'endpoint' || key === 'region') found[key] = value;
    else if (key === 'addressing') found.addressing = value as S3Url['addressing'];
    else if (key === 'forcepathstyle' && /^(?:true|false)$/.test(value))
      found.addressing = value === 'true' ? 'path' : 'virtual';
    else if (key === 'prefix' && path === '') found.prefix = value;
    else {
      throw configurationError(
        `the s3:// URL has the unsupported parameter "${name}"`,
        'the supported parameters are endpoint, region, addressing, forcePathStyle (true or false), and prefix (instead of a path)',
      );
    }
  }
  const prefix = found.prefix.replace(/\/+$/, '');
  return { ...found, prefix: prefix === '' ? '' : `${prefix}/` };
}

/** Validates and parses an endpoint URL. `service` is `S3` or `STS`. Throws DqliteError CONFIGURATION. */
export function endpointUrl(endpoint: string, service: string): URL {
  const url = URL.canParse(endpoint) ? new URL(endpoint) : undefined;
  if (endpoint.includes('@'))
    throw configurationError(`the ${service} endpoint contains credentials`, 'remove the credentials from the URL');
  if (url !== undefined && /^https?:$/.test(url.protocol) && url.search === '') return url;
  const example = amazonEndpoint(service.toLowerCase(), 'eu-central-1');
  throw configurationError(
    `invalid ${service} endpoint "${redactUrl(endpoint)}"`,
    `include the protocol, as in ${example}`,
  );
}

export const amazonEndpoint = (service: string, region: string): string =>
  `https://${service}.${region}.${amazonDomain(region)}`;

function amazonDomain(region: string): string {
  if (region.startsWith('cn-')) return 'amazonaws.com.cn';
  return region.startsWith('eusc-') ? 'amazonaws.eu' : 'amazonaws.com';
}

export const isAmazonHost = (host: string): boolean => /\.amazonaws\.(?:com|com\.cn|eu)$/.test(host);

/** Resolves the bucket URL, prefix and region. Options override URL parameters. Throws DqliteError CONFIGURATION. */
export function resolveS3Address(location: EndpointSettings & Pick<S3Location, 'url'>): S3Address {
  const parsed = parseS3Url(location.url);
  const { bucket, prefix } = parsed;
  const { endpoint = parsed.endpoint, region = parsed.region ?? 'us-east-1' } = location;
  // The default endpoint has the region in its host name.
  if (!(endpoint === undefined ? /^[a-z0-9-]+$/i : /^[\w.:-]*$/).test(region)) {
    throw configurationError(`invalid S3 region "${region}"`, 'use a region code, such as eu-central-1');
  }
  const url = endpointUrl(endpoint ?? amazonEndpoint('s3', region), 'S3');
  // Amazon's wildcard certificates do not cover bucket names with dots.
  const supportsVirtualHosting = endpoint === undefined && /^[a-z0-9][a-z0-9-]*[a-z0-9]$/.test(bucket);
  const { addressing = parsed.addressing ?? (supportsVirtualHosting ? 'virtual' : 'path') } = location;
  const base = url.pathname.replace(/\/$/, '');
  if (addressing === 'path')
    return { bucket: new URL(`${url.origin}${base}/${encodeSegment(bucket)}`), prefix, region };
  if (addressing !== 'virtual')
    throw configurationError(`invalid S3 addressing "${String(addressing)}"`, 'use "path" or "virtual"');
  if (isIP(url.hostname.replace(/^\[|\]$/g, '')) !== 0 || !/^[a-z0-9][a-z0-9.-]*$/.test(bucket)) {
    throw configurationError(`${bucket}.${url.hostname} is not a valid host name`, 'use path addressing');
  }
  const host = url.host.startsWith(`${bucket}.`) && endpoint !== undefined ? url.host : `${bucket}.${url.host}`;
  return { bucket: new URL(`${url.protocol}//${host}${base}/`), prefix, region };
}

/** Percent-encodes a path segment exactly as request signing does, because some servers verify the path as it was sent. */
export const encodeSegment = (text: string): string =>
  encodeURIComponent(text).replaceAll(/[!'()*]/g, mark => `%${mark.charCodeAt(0).toString(16).toUpperCase()}`);
