/** Each figure in the README's performance table is a rounded cell of a table on the performance page. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { ROOT } from '../support/paths.ts';

type Row = Readonly<Record<string, string>>;

/** Returns the rows of all tables, with their cells by heading. */
function rowsOf(markdown: string): Row[] {
  return (markdown.match(/(?:^\|.*\|\n)+/gm) ?? []).flatMap(table => {
    const lines = table.trimEnd().split('\n');
    const [headings, , ...rows] = lines.map(line => line.slice(2, -2).split(' | '));
    return rows.map(cells => Object.fromEntries(cells.map((text, column) => [headings![column]!, text])));
  });
}

const read = (file: string): string => readFileSync(path.join(ROOT, file), 'utf8');
const PAGE = read('docs/reference/performance.md');
const README = /^## Performance\n[\s\S]*?^## /m.exec(read('README.md'))![0];

/** A cell matches a value with or without an explanation after a colon. */
function cell(column: string, where: Row, page = PAGE): number {
  const matches = (row: Row): boolean =>
    column in row && Object.entries(where).every(([key, value]) => row[key]?.split(':')[0] === value);
  const found = rowsOf(page).find(matches);
  assert.ok(found, `the performance page has no "${column}" for ${JSON.stringify(where)}`);
  return Number.parseFloat(found[column]!);
}

const postgres = (workload: string): number[] =>
  ['1', '16', '64'].map(callers => cell('ours : PostgreSQL', { workload, callers }));

/** `npm run bench -- --update` writes one table for each cluster size, without the `nodes` column. */
function c(nodes: 1 | 3, workload: string, connections: number): number {
  if (rowsOf(PAGE).some(row => 'nodes' in row)) {
    return cell('ours : C', { nodes: String(nodes), workload, connections: String(connections) });
  }
  const part = nodes === 1 ? PAGE : PAGE.slice(PAGE.indexOf('Three nodes, one of them the leader'));
  return cell('ours : C', { workload, conns: String(connections) }, part);
}

/** By the first cell of a row in the README. */
const SOURCES: Readonly<Record<string, () => number[]>> = {
  'INSERT, three nodes': () => postgres('INSERT'),
  'Point read, three nodes': () => postgres('point read'),
  'Default transaction, three nodes': () => postgres('default transaction'),
  'Default transaction, 1 ms on every link': () =>
    ['default transaction', 'transaction with `retries`'].map(kind =>
      cell('ours : PostgreSQL', { workload: `${kind}, 1 ms on every link` }),
    ),
  '1 kB writes, 16 connections': () => [c(1, 'write', 16), c(3, 'write', 16)],
  'Point reads, one node': () => [c(1, 'read', 1), c(1, 'read', 16)],
  'Failover after the leader crashes': () => [cell('median', { event: 'leader crash (20 runs)' })],
};

/** A figure is a number before "times" or "ms", alone or in a list. */
function figuresOf(text: string): string[] {
  return text.match(/\d+(?:\.\d+)?(?=(?:(?:, | and )[\d.]+)* (?:times|ms)\b)/g) ?? [];
}

function isRounded(figure: string, exact: number): boolean {
  const decimals = figure.split('.')[1]?.length ?? 0;
  return Math.abs(Number(figure) - exact) <= 0.5 * 10 ** -decimals + 1e-9;
}

test('the headline figures of the README match the performance page', () => {
  const rows = rowsOf(README);
  assert.ok(rows.length > 0, 'the README has no performance table');
  for (const { Workload: workload = '', Result: result = '' } of rows) {
    const exact = SOURCES[workload]?.();
    assert.ok(exact, `add the source of "${workload}" to SOURCES`);
    const figures = figuresOf(result);
    assert.ok(
      figures.length === exact.length && figures.every((figure, index) => isRounded(figure, exact[index]!)),
      `"${workload}": the README has ${figures.join(', ')}, but the performance page has ${exact.join(', ')}`,
    );
  }
});
