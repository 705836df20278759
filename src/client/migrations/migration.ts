/** Shared types and sort orders for migrations. */

import { createHash } from 'node:crypto';

/** The tool that a migration was written for, judging by its name and content. */
export type ToolFormat =
  | 'plain' // also wrangler, and sqlx without down files
  | 'up/down' // golang-migrate and sqlx
  | 'dbmate'
  | 'Diesel'
  | 'Drizzle'
  | 'Flyway'
  | 'goose'
  | 'Postgrator'
  | 'Prisma'
  | 'sql-migrate'
  | 'sqlite'; // the npm package

export interface MigrationRejection {
  /** Why the migration is rejected, worded to follow "the migration NAME" in an error message. */
  readonly reason: string;
  readonly hint?: string | undefined;
}

export interface Migration {
  /** The key of its record: the name of its file or directory, or its tag in Drizzle's journal. */
  readonly name: string;
  /** The path relative to the migration directory, with forward slashes. */
  readonly file: string;
  readonly format: ToolFormat;
  /** The whole file. */
  readonly text: string;
  readonly bytes: Uint8Array;
  /** The SQL of the up section. */
  readonly sql: string;
  /** The hex SHA-256 of `text`, ignoring CRLF and trailing whitespace. Persisted, so the format must not change. */
  readonly checksum: string;
  /** Drizzle's timestamp, in milliseconds. */
  readonly timestampMs?: number | undefined;
  /** Why the migration cannot run. Relevant only while it is pending. */
  readonly rejection?: MigrationRejection | undefined;
  /** Why the migration may not run as its author intended, worded to follow "the migration NAME" in a warning. */
  readonly warning?: string | undefined;
  /** Whether this is a non-SQL migration. Releases up to 0.3.0 skipped these. */
  readonly isExternal?: boolean;
}

export const hexDigest = (algorithm: string, content: Uint8Array | string): string =>
  createHash(algorithm).update(content).digest('hex');

export function leadingNumber(name: string): bigint | undefined {
  const digits = /^\d+/.exec(name)?.[0];
  return digits === undefined ? undefined : BigInt(digits);
}

export function compare<T extends string | bigint>(a: T, b: T): number {
  return a < b ? -1 : a > b ? 1 : 0;
}

/** Orders by the leading number, so 9_a.sql comes before 10_b.sql. Names without a number come last. */
export function compareNumbered(a: string, b: string): number {
  const [first, second] = [leadingNumber(a), leadingNumber(b)];
  if (first === undefined || second === undefined)
    return first === second ? compare(a, b) : first === undefined ? 1 : -1;
  return compare(first, second) || compare(a, b);
}

/** Orders dotted versions: 1.9 comes before 1.10, and 1.0 equals 1. */
export function compareVersions(a: string, b: string): number {
  const [first, second] = [a, b].map(version => version.split('.').map(part => leadingNumber(part) ?? 0n)) as [
    bigint[],
    bigint[],
  ];
  for (let i = 0; i < Math.max(first.length, second.length); i++) {
    const order = compare(first[i] ?? 0n, second[i] ?? 0n);
    if (order !== 0) return order;
  }
  return 0;
}

/** Returns the version of a Flyway file: 1.2 for V1_2__users.sql. */
export const flywayVersion = (name: string): string | undefined =>
  /^[VB](\d+(?:[._]\d+)*)(?:__|\.[a-z]+$)/i.exec(name)?.[1]!.replaceAll('_', '.');

/** Whether this is a repeatable migration, which Flyway runs again whenever its file changes. */
export const isRepeatable = ({ format, name }: Migration): boolean => format === 'Flyway' && name.startsWith('R');

export const dieselVersion = (name: string): string => name.split('_', 1).join().replaceAll('-', '');
