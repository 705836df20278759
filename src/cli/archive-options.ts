/** The options that name the place of an archive, for `serve` and for the commands that read one. */

import type { S3Options } from '../host/index.ts';
import type { NodeOptions } from '../node/index.ts';
import { numberOption, UsageError } from './usage.ts';

export const S3_OPTIONS = {
  's3-endpoint': { type: 'string' },
  's3-region': { type: 'string' },
  's3-addressing': { type: 'string' },
  's3-keys-file': { type: 'string' },
  's3-profile': { type: 'string' },
  's3-token-file': { type: 'string' },
  's3-role': { type: 'string' },
  's3-sts-endpoint': { type: 'string' },
} as const;

export const S3_USAGE = `  --s3-endpoint URL        an S3-compatible server (or AWS_ENDPOINT_URL; default: Amazon's). See docs/operations/s3.md
  --s3-region NAME         the region of the bucket (or AWS_REGION; default: us-east-1)
  --s3-addressing STYLE    path or virtual (default: virtual at Amazon, path with an endpoint)
  --s3-keys-file FILE      a credentials file, reloaded when it changes (or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY)
  --s3-profile NAME        the profile in that file (or AWS_PROFILE; default: default)
  --s3-token-file FILE     a web identity token, instead of keys (or AWS_WEB_IDENTITY_TOKEN_FILE)
  --s3-role ARN            the role for that token (or AWS_ROLE_ARN)
  --s3-sts-endpoint URL    the server that exchanges it for keys (or AWS_ENDPOINT_URL_STS; default: Amazon's)`;

export const ARCHIVE_OPTIONS: typeof S3_OPTIONS & {
  readonly archive: { readonly type: 'string' };
  readonly 'archive-days': { readonly type: 'string' };
  readonly 'auto-restore': { readonly type: 'boolean' };
  readonly 'archive-ignore': { readonly type: 'string' };
} = {
  archive: { type: 'string' },
  'archive-days': { type: 'string' },
  'auto-restore': { type: 'boolean' },
  'archive-ignore': { type: 'string' },
  ...S3_OPTIONS,
};

export const ARCHIVE_USAGE: string = `  --archive PLACE          write every committed entry to a folder or to s3://bucket/path within a second: "dqlite-node
                           restore" brings any moment back. Give it to all nodes (docs/operations/backup.md)
  --archive-days N         for how many days every moment stays (default 30)
  --auto-restore           if all nodes are empty and the archive has their data, one of them restores it. Without this
                           option they refuse to bootstrap a cluster then (docs/operations/disaster-recovery.md)
  --archive-ignore ID,...  archived clusters that neither prevent a bootstrap nor are restored
${S3_USAGE}`;

type S3Values = { readonly [Name in keyof typeof S3_OPTIONS]?: string | undefined };

const MAX_DAYS = 36_500;

export function placeOf<To extends string | undefined>(to: To, values: S3Values): { to: To } & S3Options {
  return {
    to,
    endpoint: values['s3-endpoint'],
    region: values['s3-region'],
    // Checked when the bucket is opened.
    addressing: values['s3-addressing'] as S3Options['addressing'],
    keysFile: values['s3-keys-file'],
    profile: values['s3-profile'],
    tokenFile: values['s3-token-file'],
    role: values['s3-role'],
    stsEndpoint: values['s3-sts-endpoint'],
  };
}

/** Throws UsageError. */
export function archiveOf(
  values: S3Values & { readonly [Name in 'archive' | 'archive-days' | 'archive-ignore']?: string | undefined } & {
    readonly 'auto-restore'?: boolean | undefined;
  },
  usage: string,
): NodeOptions['archive'] {
  const { archive, 'archive-days': days } = values;
  if (archive !== undefined && archive !== '') {
    const ignore = values['archive-ignore']?.split(',').map(id => id.trim().toLowerCase());
    if (ignore?.some(id => !/^[\da-f]{8,32}$/.test(id)) === true) {
      throw new UsageError(
        '--archive-ignore needs cluster identities of 8 to 32 hexadecimal digits, separated by commas',
        usage,
      );
    }
    return {
      ...placeOf(archive, values),
      days: numberOption('archive-days', days, [1, MAX_DAYS], usage),
      autoRestore: values['auto-restore'],
      ignore,
    };
  }
  const stray = Object.keys(ARCHIVE_OPTIONS).find(name => values[name as keyof S3Values] !== undefined);
  if (stray !== undefined)
    throw new UsageError(stray === 'archive' ? '--archive needs a place' : `--${stray} needs --archive`, usage);
  return undefined;
}
