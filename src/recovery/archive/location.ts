/** Opens a user-supplied archive location: a directory, or an S3 bucket with its credentials. */

import { s3LocationOf, type Host, type ObjectStore, type S3Options } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { redactUrl } from '../../base/lib/redact.ts';

export interface PlaceOptions extends S3Options {
  /** A directory, or `s3://bucket/path`. */
  readonly to: string;
}

export interface ArchiveOptions extends PlaceOptions {
  /** The retention period for point-in-time recovery, in days. Default 30. */
  readonly days?: number | undefined;
  /**
   * Restore automatically if all nodes start with empty directories and the archive has their data. Default false: the
   * nodes then refuse to bootstrap. If it is true, writes that an old node accepts after the restore are lost
   * (docs/operations/disaster-recovery.md).
   */
  readonly autoRestore?: boolean | undefined;
  /** IDs (at least 8 hex digits each) of archived clusters to ignore when bootstrapping or restoring automatically. */
  readonly ignore?: readonly string[] | undefined;
}

/** Rejects with DqliteError CONFIGURATION. */
export async function openArchiveLocation(host: Host, { to, ...options }: PlaceOptions): Promise<ObjectStore> {
  // A single letter is a Windows drive.
  if (!/^[a-z0-9]{2,}:/i.test(to)) return host.objectsAt(to);
  if (!/^s3:\/\/[^/]/.test(to)) {
    throw new DqliteError('CONFIGURATION', `invalid archive location "${redactUrl(to)}"`, {
      hint: 'use a directory or s3://bucket/path. Other S3-compatible servers also need an endpoint',
    });
  }
  return host.objectsAt(s3LocationOf(to, options, host.clock));
}
