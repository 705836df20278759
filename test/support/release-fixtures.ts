/** Data that earlier releases wrote (test/fixtures/releases/README.md). */

import { execFileSync } from 'node:child_process';
import path from 'node:path';
import type { WireValue } from '../../src/protocol/wire/index.ts';
import { readContent } from './cluster/content.ts';
import { ROOT } from './paths.ts';
import { temporaryDirectory, type Scope } from './temporary.ts';

/** The content of a database, as `expected.json` stores it. */
export interface StoredContent {
  readonly schema: string[][];
  readonly pragmas: string[];
  readonly tables: Record<string, string[][]>;
}

/** Returns a temporary directory with the fixture's files. */
export function extractFixture(scope: Scope, name: string): string {
  const directory = temporaryDirectory(scope);
  execFileSync('tar', ['-xzf', path.join(ROOT, 'test/fixtures/releases', `${name}.tar.gz`)], { cwd: directory });
  return directory;
}

function formatValue(value: WireValue['value']): string {
  if (value instanceof Uint8Array) return `x'${Buffer.from(value).toString('hex')}'`;
  if (typeof value === 'string') return `'${value}'`;
  return Object.is(value, -0) ? '-0' : String(value);
}

/** Reads every row of a database, with the wire type of each value. */
export async function readStoredContent(address: string, database: string): Promise<StoredContent> {
  const { schema, pragmas, tables } = await readContent(address, database);
  const formatRow = (row: WireValue[]): string[] => row.map(({ type, value }) => `${type} ${formatValue(value)}`);
  return {
    schema: schema.map(row => row.map(formatValue)),
    pragmas: pragmas.map(formatValue),
    tables: Object.fromEntries([...tables].map(([name, rows]) => [name, rows.map(formatRow)])),
  };
}
