/** The options for the locations of the archive and the witness, for `serve` and for the commands that read an archive. */

import type { S3Options } from '../base/host/index.ts';
import { optional } from '../base/lib/environment.ts';
import type { NodeOptions } from '../node/index.ts';
import { targetVariable } from './environment.ts';
import { durationOption } from './units.ts';
import { UsageError, type Values } from './usage.ts';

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

export const S3_USAGE = `S3 (also set by environment variables such as DQLITE_S3_ENDPOINT; see docs/operations/s3.md):
  --s3-endpoint URL        URL of an S3-compatible server (or AWS_ENDPOINT_URL; default: Amazon S3)
  --s3-region NAME         region of the bucket (or AWS_REGION; default: us-east-1)
  --s3-addressing STYLE    path or virtual (default: virtual for Amazon S3, path for other endpoints)
  --s3-keys-file FILE      credentials file, reloaded when it changes (or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY)
  --s3-profile NAME        profile in the credentials file (or AWS_PROFILE; default: default)
  --s3-token-file FILE     web identity token, instead of access keys (or AWS_WEB_IDENTITY_TOKEN_FILE)
  --s3-role ARN            role to assume with the token (or AWS_ROLE_ARN)
  --s3-sts-endpoint URL    STS server that accepts the token (or AWS_ENDPOINT_URL_STS; default: AWS STS)`;

export const ARCHIVE_OPTIONS = {
  archive: { type: 'string' },
  'archive-days': { type: 'string' },
  'auto-restore': { type: 'boolean' },
  'archive-ignore': { type: 'string' },
} as const;

export const WITNESS_OPTIONS = { witness: { type: 'string' } } as const;

export const ARCHIVE_USAGE: string = `Backup (use the same options on all nodes; see docs/operations/backup.md):
  --archive LOCATION       archive every commit to a directory or s3://bucket/path, for point-in-time recovery
  --archive-days DURATION  how long to keep restore points (default: 30d)
  --auto-restore           if all nodes are empty and the archive holds their data, restore it. Without this option,
                           the nodes refuse to bootstrap in that case (docs/operations/disaster-recovery.md)
  --archive-ignore ID,...  archived clusters to ignore: they do not block a bootstrap and are not restored

Two machines (see docs/guides/two-machines.md):
  --witness LOCATION       s3://bucket/path or a shared directory that decides which of two voters continues when the
                           other is lost. Use it on both nodes. A setting made with "cluster witness" overrides it

${S3_USAGE}`;

type S3Values = Values<typeof S3_OPTIONS>;

const MAX_DAYS = 36_500;

/** Two authentication methods. A command-line option for either one overrides the other's environment variables. */
const KEYS = ['s3-keys-file', 's3-profile'] as const;
const WEB_IDENTITY = ['s3-token-file', 's3-role', 's3-sts-endpoint'] as const;

/** Each `--s3-*` option defaults to its `DQLITE_S3_*` variable. Throws DqliteError CONFIGURATION. */
export function placeOf<To extends string | undefined>(to: To, values: S3Values): { to: To } & S3Options {
  const isGiven = (name: keyof S3Values): boolean => values[name] !== undefined;
  const overridden: readonly string[] = KEYS.some(isGiven) ? WEB_IDENTITY : WEB_IDENTITY.some(isGiven) ? KEYS : [];
  const setting = (name: keyof S3Values): string | undefined =>
    values[name] ??
    (overridden.includes(name)
      ? undefined
      : optional(process.env, `DQLITE_${name.toUpperCase().replaceAll('-', '_')}`));
  return {
    to,
    endpoint: values['s3-endpoint'] ?? targetVariable('DQLITE_S3_ENDPOINT'),
    region: setting('s3-region'),
    // Checked when the bucket is opened.
    addressing: setting('s3-addressing') as S3Options['addressing'],
    keysFile: setting('s3-keys-file'),
    profile: setting('s3-profile'),
    tokenFile: setting('s3-token-file'),
    role: setting('s3-role'),
    stsEndpoint: setting('s3-sts-endpoint'),
  };
}

/** Throws UsageError. */
export function archiveOf(
  values: S3Values & Values<typeof ARCHIVE_OPTIONS & typeof WITNESS_OPTIONS>,
): NodeOptions['archive'] {
  const { archive, 'archive-days': days } = values;
  if (archive !== undefined && archive !== '') {
    const ignore = values['archive-ignore']?.split(',').map(id => id.trim().toLowerCase());
    if (ignore?.some(id => !/^[\da-f]{8,32}$/.test(id)) === true) {
      throw new UsageError('--archive-ignore requires comma-separated cluster IDs of 8 to 32 hexadecimal digits');
    }
    return {
      ...placeOf(archive, values),
      days: durationOption('archive-days', days, [1, MAX_DAYS]),
      autoRestore: values['auto-restore'],
      ignore,
    };
  }
  const stray = Object.keys({ ...ARCHIVE_OPTIONS, ...(values.witness === undefined && S3_OPTIONS) }).find(
    name => values[name as keyof S3Values] !== undefined,
  );
  if (stray !== undefined)
    throw new UsageError(
      stray === 'archive' ? '--archive requires a directory or an s3:// URL' : `--${stray} requires --archive`,
    );
  return undefined;
}

/** Throws UsageError. */
export function witnessOf(values: S3Values & Values<typeof WITNESS_OPTIONS>): NodeOptions['witness'] {
  if (values.witness === '') throw new UsageError('--witness requires a shared directory or an s3:// URL');
  return values.witness === undefined ? undefined : placeOf(values.witness, values);
}
