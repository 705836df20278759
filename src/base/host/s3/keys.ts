/**
 * Combines the S3 options with the AWS environment variables. Credentials come only from sources that the user has
 * configured: the instance metadata service is never contacted.
 */

import { statSync } from 'node:fs';
import path from 'node:path';
import { applicationEnv } from '../application-env.ts';
import { DqliteError } from '../../lib/errors.ts';
import { withoutQuotes } from '../../lib/user-text.ts';
import { resolveS3Address, amazonEndpoint, endpointUrl, isAmazonHost, parseS3Url } from './address.ts';
import { validateCredentials } from './credentials.ts';
import { readKeyFile, readToken } from './key-file.ts';
import { reloadCredentials, type CredentialReader } from '../tls/secret-file.ts';
import type { WebIdentity } from './web-identity.ts';
import type { Clock, S3Keys, S3KeySource, S3Location } from '../types.ts';
import { lazyImport } from '../installation.ts';

const loadWebIdentity = lazyImport(() => import('./web-identity.ts'));

/** S3 connection options (docs/reference/archive.md). */
export interface S3Options {
  /** The URL of an S3-compatible server (or AWS_ENDPOINT_URL). Default: Amazon S3. */
  readonly endpoint?: string | undefined;
  /** The region of the bucket (also AWS_REGION). Default: us-east-1. */
  readonly region?: string | undefined;
  /** Path-style or virtual-hosted-style URLs. Default: `virtual` for Amazon S3, `path` with a custom endpoint. */
  readonly addressing?: 'path' | 'virtual' | undefined;
  /**
   * Credentials, or a callback that returns them, such as an AWS SDK credential provider. By default they come from
   * `keysFile`, `tokenFile` or the environment.
   */
  readonly keys?: S3Keys | S3KeySource | undefined;
  /** A credentials file, either two lines or in the AWS CLI's format. It is reloaded when it changes. */
  readonly keysFile?: string | undefined;
  /** The profile in that file (also AWS_PROFILE). Default: `default`. */
  readonly profile?: string | undefined;
  /** A file with a web identity token, which STS exchanges for credentials (also AWS_WEB_IDENTITY_TOKEN_FILE). */
  readonly tokenFile?: string | undefined;
  /** The ARN of the role for that token (also AWS_ROLE_ARN). */
  readonly role?: string | undefined;
  /** The URL of STS (or AWS_ENDPOINT_URL_STS). Default: AWS STS, if the bucket is on Amazon S3. */
  readonly stsEndpoint?: string | undefined;
}

/** Reads an environment variable, without the trailing newline of Kubernetes secrets or the quotes of `docker --env-file`. */
const readEnvVariable = (name: string): string | undefined => withoutQuotes(applicationEnv()[name] ?? '') || undefined;

function bucketSettingsOf(url: string, options: S3Options): Omit<S3Location, 'keys'> {
  const parsed = parseS3Url(url);
  return {
    url,
    endpoint:
      options.endpoint ??
      parsed.endpoint ??
      readEnvVariable('AWS_ENDPOINT_URL_S3') ??
      readEnvVariable('AWS_ENDPOINT_URL'),
    region: options.region ?? parsed.region ?? readEnvVariable('AWS_REGION') ?? readEnvVariable('AWS_DEFAULT_REGION'),
    addressing: options.addressing,
  };
}

/** Combines options and environment, without network access. Throws DqliteError CONFIGURATION if credentials are missing. */
export function s3LocationOf(url: string, options: S3Options, clock: Clock): S3Location {
  const place = bucketSettingsOf(url, options);
  if (options.keys !== undefined) return { ...place, keys: options.keys };
  const identity = webIdentityOf(place, options);
  if (identity !== undefined) {
    readToken(identity.tokenFile);
    // Import lazily, because most applications never need `node:http`.
    return { ...place, keys: async () => (await loadWebIdentity()).assumeRole(identity, clock) };
  }
  const { file, keys } = selectKeySource(options.keysFile, options.profile);
  const initial = keys();
  const first = [initial];
  // Reload only regular files, because a pipe can be read only once.
  const isReloaded = file !== undefined && statSync(file, { throwIfNoEntry: false })?.isFile() === true;
  return {
    ...place,
    keys: isReloaded ? async () => first.pop() ?? (await reloadCredentials(keys)) ?? initial : initial,
  };
}

/** Returns a check that rereads the file from which `s3LocationOf` loads credentials, if any. Both fail like that function. */
export function watchS3Credentials(url: string, options: S3Options): (() => Promise<unknown>) | undefined {
  if (options.keys !== undefined) return undefined;
  const identity = webIdentityOf(bucketSettingsOf(url, options), options);
  if (identity !== undefined) return () => reloadCredentials(read => readToken(identity.tokenFile, read));
  const { file, keys } = selectKeySource(options.keysFile, options.profile);
  return file === undefined ? undefined : () => reloadCredentials(keys);
}

/** Returns the web identity settings, or undefined if other credentials take precedence. Throws DqliteError CONFIGURATION. */
export function webIdentityOf(place: Omit<S3Location, 'keys'>, options: S3Options): WebIdentity | undefined {
  const { keysFile, profile, role = readEnvVariable('AWS_ROLE_ARN') } = options;
  const isChosen = (options.tokenFile ?? options.role ?? options.stsEndpoint) !== undefined;
  if (isChosen && keysFile !== undefined) {
    throw new DqliteError('CONFIGURATION', 'an S3 credentials file and web identity cannot be used together');
  }
  const tokenFile = options.tokenFile ?? readEnvVariable('AWS_WEB_IDENTITY_TOKEN_FILE');
  if (
    !isChosen &&
    (tokenFile === undefined || (keysFile ?? profile ?? readEnvVariable('AWS_ACCESS_KEY_ID')) !== undefined)
  ) {
    return undefined;
  }
  const missing = (what: string, hint: string): DqliteError =>
    new DqliteError('CONFIGURATION', `web identity for S3 needs ${what}`, { hint });
  if (tokenFile === undefined) throw missing('a token file', 'set --s3-token-file or AWS_WEB_IDENTITY_TOKEN_FILE');
  const { bucket, region } = resolveS3Address(place);
  let endpoint = options.stsEndpoint ?? readEnvVariable('AWS_ENDPOINT_URL_STS') ?? readEnvVariable('AWS_ENDPOINT_URL');
  if (endpoint === undefined) {
    // Never guess the STS endpoint of another provider, because the token could be sent to the wrong party.
    if (!isAmazonHost(bucket.hostname)) {
      throw missing(`the STS endpoint of ${bucket.host}`, 'set --s3-sts-endpoint or AWS_ENDPOINT_URL_STS');
    }
    if (role === undefined) throw missing('a role', 'set --s3-role or AWS_ROLE_ARN');
    endpoint = amazonEndpoint('sts', region);
  }
  const sessionName = readEnvVariable('AWS_ROLE_SESSION_NAME') ?? 'dqlite-node';
  return { tokenFile: path.resolve(tokenFile), role, sessionName, endpoint: endpointUrl(endpoint, 'STS') };
}

/** Selects a credentials file, or else the environment. Calling `keys` rereads the file or throws CONFIGURATION. */
export function selectKeySource(
  file: string | undefined,
  profile?: string,
): { readonly file: string | undefined; readonly keys: (read?: CredentialReader) => S3Keys } {
  const [id, secret, session] = ['ACCESS_KEY_ID', 'SECRET_ACCESS_KEY', 'SESSION_TOKEN'].map(name =>
    readEnvVariable(`AWS_${name}`),
  );
  const shared = profile !== undefined || id === undefined ? readEnvVariable('AWS_SHARED_CREDENTIALS_FILE') : undefined;
  // Resolve the path now, because the working directory may change before the file is reloaded.
  const chosen = (file ?? shared) === undefined ? undefined : path.resolve((file ?? shared)!);
  return {
    file: chosen,
    keys(read) {
      if (chosen !== undefined) return readKeyFile(chosen, profile ?? readEnvVariable('AWS_PROFILE'), read);
      if (profile === undefined && id !== undefined && secret !== undefined) {
        return validateCredentials({ id, secret, session }, 'AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY');
      }
      throw new DqliteError('CONFIGURATION', 'S3 credentials are missing', {
        hint: 'specify a credentials file or a web identity token, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Instance metadata is not used',
      });
    },
  };
}
