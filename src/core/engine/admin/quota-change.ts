/** Sets and removes quotas, in one transaction of the permissions database (`settings/quotas.ts`). */

import { INTERNAL_PREFIX, PERMISSIONS_DATABASE } from '../../../base/lib/internal-databases.ts';
import { patternError } from '../../../base/lib/name-pattern.ts';
import { SQLITE_ERROR } from '../../../base/lib/sqlite-codes.ts';
import { quoteText } from '../../../base/sql/quote.ts';
import { PAGE_SIZE } from '../../pages/index.ts';
import { SqlError } from '../../sqlite/index.ts';
import type { Engine } from '../engine.ts';
import type { DoneCallback } from '../replicator.ts';
import { hasWildcard, type QuotaRule } from '../settings/quotas.ts';
import { createTablesSql } from '../settings/system-database.ts';
import { writeAsNode } from '../session/system-write.ts';

/** The fields of a request, which are not validated yet. */
export interface QuotaChange {
  readonly kind: 'setQuota' | 'removeQuota';
  readonly pattern: unknown;
  readonly bytes: unknown;
}

/** Each change rereads all quotas. */
const MAX_QUOTAS = 10_000;
/** A list of databases compares each name with each of these patterns. */
const MAX_WILDCARD_QUOTAS = 100;

const QUOTA_TABLES_SQL = createTablesSql(PERMISSIONS_DATABASE, 'quotas');

/** Returns undefined for other kinds of changes. */
export function parseQuotaChange({ kind, pattern, bytes }: Record<string, unknown>): QuotaChange | undefined {
  return kind === 'setQuota' || kind === 'removeQuota' ? { kind, pattern, bytes } : undefined;
}

/** Calls `finished` when the change is in force. If set, `obstacle` is why a future leader might ignore a quota. */
export function changeQuota(
  engine: Engine,
  { kind, pattern, bytes }: QuotaChange,
  obstacle: string | undefined,
  finished: DoneCallback,
): void {
  const { rules } = engine.permissions.quotas;
  const reject = (message: string): void => finished(new SqlError(SQLITE_ERROR, message));
  const write = (sql: string): void => writeAsNode(engine, PERMISSIONS_DATABASE, QUOTA_TABLES_SQL + sql, finished);
  if (typeof pattern !== 'string' || patternError(pattern) !== undefined || pattern.includes('\0')) {
    return reject('a quota needs a database name or a pattern, such as "tenant-*"');
  }
  if (kind === 'removeQuota') return write(`DELETE FROM quotas WHERE pattern = ${quoteText(pattern)}`);
  const problem = ruleError(rules, pattern, bytes) ?? obstacle;
  if (problem !== undefined) return reject(`the quota cannot be set, because ${problem}`);
  write(`REPLACE INTO quotas VALUES (${quoteText(pattern)}, ${Number(bytes)})`);
}

function ruleError(rules: readonly QuotaRule[], pattern: string, bytes: unknown): string | undefined {
  if (!Number.isSafeInteger(bytes) || Number(bytes) < PAGE_SIZE) {
    return `its size must be a whole number of at least ${PAGE_SIZE} bytes`;
  }
  if (pattern.startsWith(INTERNAL_PREFIX)) return 'internal databases have no quota';
  const patterns = [...new Set([pattern, ...rules.map(rule => rule.pattern)])];
  if (patterns.length <= MAX_QUOTAS && patterns.filter(hasWildcard).length <= MAX_WILDCARD_QUOTAS) return undefined;
  return `a cluster can have at most ${MAX_QUOTAS} quotas, and ${MAX_WILDCARD_QUOTAS} with wildcards: remove one first`;
}
