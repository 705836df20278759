/** The S3 options of the archive and the witness. */

import type { S3Options } from '../base/host/index.ts';
import { withConfigErrors } from '../base/lib/environment.ts';
import { withS3Variables } from '../node/startup/s3-variables.ts';
import { section, text, type OptionTable } from './options.ts';

type S3OptionName =
  | 'endpoint'
  | 'region'
  | 'addressing'
  | 'keys-file'
  | 'profile'
  | 'token-file'
  | 'role'
  | 'sts-endpoint';
type S3Values = { readonly [Name in `s3-${S3OptionName}`]?: string | undefined };

const S3_HEADING = 'S3 (also set by environment variables such as DQLITE_S3_ENDPOINT; see docs/reference/archive.md)';

export const S3_OPTIONS: OptionTable<S3Values> = section(S3_HEADING, {
  's3-endpoint': text('URL')`URL of an S3-compatible server (or AWS_ENDPOINT_URL; default: Amazon S3)`,
  's3-region': text('NAME')`region of the bucket (or AWS_REGION; default: us-east-1)`,
  's3-addressing': text('STYLE')`path or virtual (default: virtual for Amazon S3, path for other endpoints)`,
  's3-keys-file': text('FILE')`credentials file, reloaded when it changes (or AWS_ACCESS_KEY_ID and
    AWS_SECRET_ACCESS_KEY)`,
  's3-profile': text('NAME')`profile in the credentials file (or AWS_PROFILE; default: default)`,
  's3-token-file': text('FILE')`web identity token, instead of access keys (or AWS_WEB_IDENTITY_TOKEN_FILE)`,
  's3-role': text('ARN')`role to assume with the token (or AWS_ROLE_ARN)`,
  's3-sts-endpoint': text('URL')`STS server that accepts the token (or AWS_ENDPOINT_URL_STS; default: AWS STS)`,
});

/** Adds the S3 options to `to`. A `--s3-*` flag defaults to its `DQLITE_S3_*` variable. Throws CONFIGURATION. */
export function archiveLocationOf<To extends string | undefined>(to: To, values: S3Values): { to: To } & S3Options {
  const place = {
    to,
    endpoint: values['s3-endpoint'],
    region: values['s3-region'],
    // The value is validated when the bucket is opened.
    addressing: values['s3-addressing'] as S3Options['addressing'],
    keysFile: values['s3-keys-file'],
    profile: values['s3-profile'],
    tokenFile: values['s3-token-file'],
    role: values['s3-role'],
    stsEndpoint: values['s3-sts-endpoint'],
  };
  return withConfigErrors(() => withS3Variables(place, process.env));
}
