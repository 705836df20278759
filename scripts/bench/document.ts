/** Writes results between the markers of the performance page, and derives the README's table from that page. */

import { closeSync, constants, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync, writeSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { median } from '../../test/support/median.ts';
import { ROOT } from '../../test/support/paths.ts';
import { busyWarning } from './interference.ts';
import { markdownTable, render, type Result } from './tables.ts';

export interface Machine {
  /** Names the version and the hardware. It applies to every table of the page that does not name another. */
  readonly identity: string;
  readonly disk: string;
}

const SECTION = /<!-- bench: (\S+) -->\n([\s\S]*?)<!-- end -->/g;

/** Returns the median time of a durable write of one page, in microseconds. */
function durableWriteUs(): number {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'dqlite-bench-'));
  const file = openSync(path.join(directory, 'pages'), constants.O_CREAT | constants.O_WRONLY | constants.O_DSYNC);
  const page = new Uint8Array(4096);
  const times = Array.from({ length: 500 }, () => {
    const startMs = performance.now();
    writeSync(file, page);
    return (performance.now() - startMs) * 1000;
  });
  closeSync(file);
  rmSync(directory, { recursive: true });
  return Math.round(median(times));
}

export function describeMachine(): Machine {
  const { version } = JSON.parse(readFileSync(path.join(ROOT, 'package.json'), 'utf8')) as { version: string };
  const cores = `${os.cpus().length} cores of an ${os.cpus()[0]?.model.trim() ?? 'unknown CPU'}`;
  return {
    identity: `Measured with dqlite-node ${version} and Node.js ${process.versions.node} on ${os.type()}, with ${cores}.`,
    disk: `A durable write of 4 KiB takes ${durableWriteUs()} µs.`,
  };
}

/** Returns the generated text of a document, by the name of its marker. */
export function sectionsOf(markdown: string): Map<string, string> {
  return new Map([...markdown.matchAll(SECTION)].map(([, name, text]) => [name!, text!.trim()]));
}

function withSections(markdown: string, sections: ReadonlyMap<string, string>): string {
  const missing = [...sections.keys()].find(name => !sectionsOf(markdown).has(name));
  if (missing !== undefined) throw new Error(`the marker <!-- bench: ${missing} --> is missing`);
  return markdown.replaceAll(SECTION, (old, name: string) =>
    sections.has(name) ? `<!-- bench: ${name} -->\n\n${sections.get(name)}\n\n<!-- end -->` : old,
  );
}

/** A cell of the page: its benchmark, its column, and the first cells of its row. */
type Cell = readonly [benchmark: string, column: string, ...row: string[]];

const postgres = (workload: string, callers: string): Cell => ['peers', 'ours : PostgreSQL', workload, callers];
const byCallers = (workload: string): Cell[] => ['1', '16', '64'].map(callers => postgres(workload, callers));
const c = (benchmark: string, ...row: string[]): Cell => [benchmark, 'ours : C', ...row];
const byMode = (mix: string, isolation: string): Cell[] =>
  ['`optimistic`', 'default'].map(mode => ['transactions', `ours : ${isolation}`, mix, mode]);
const tailLatencies = (system: string): Cell[] =>
  ['write p99', 'read p99'].map(column => ['sustained', column, system]);
const MIX_RESULT =
  '# times the throughput of PostgreSQL at READ COMMITTED with `optimistic: true`, and # times by default; # and # times at SERIALIZABLE';
const mixCells = (mix: string): Cell[] => [...byMode(mix, 'READ COMMITTED'), ...byMode(mix, 'SERIALIZABLE')];

/** The rows of the README. Each `#` is replaced by the number in a cell. */
export const HEADLINES: readonly (readonly [workload: string, result: string, cells: readonly Cell[]])[] = [
  [
    'Old data on a modeled cloud volume',
    '# times the throughput of PostgreSQL for cold reads, # for cold updates, # for inserts and # for default transactions',
    ['cold reads', 'cold updates', 'inserts', 'default transactions'].map(row => [
      'production',
      'ours : PostgreSQL',
      row,
    ]),
  ],
  ['ORM-style shop, 1 ms on every link', MIX_RESULT, mixCells('shop')],
  ['TPC-C-like, 1 ms on every link', MIX_RESULT, mixCells('TPC-C-like')],
  [
    'Sustained load on 1 GB',
    'The 99th percentile is # ms for writes and # ms for reads, compared with # and # ms for PostgreSQL',
    [...tailLatencies('ours'), ...tailLatencies('PostgreSQL')],
  ],
  [
    'INSERT, three nodes',
    '#, # and # times the throughput of PostgreSQL with two standbys, for 1, 16 and 64 callers',
    byCallers('INSERT'),
  ],
  ['Point read, three nodes', '#, # and # times the throughput of PostgreSQL', byCallers('point read')],
  [
    'Default transaction, three nodes',
    '#, # and # times the throughput of PostgreSQL',
    byCallers('default transaction'),
  ],
  [
    'Default transaction, 1 ms on every link',
    '# times the throughput of PostgreSQL with 16 callers, or # times with `retries`',
    ['default transaction', 'transaction with `retries`'].map(kind => postgres(`${kind}, 1 ms on every link`, '16')),
  ],
  [
    '1 kB writes, 16 connections',
    '# times the throughput of C dqlite on one node, # times on three',
    [c('single', '1 kB write', '16'), c('cluster', '1 kB write', '16')],
  ],
  [
    'Point reads, 16 connections',
    '# times the throughput of C dqlite on one node, # times on three',
    [c('single', 'point read', '16'), c('cluster', 'point read', '16')],
  ],
  [
    'Synchronous driver, one node',
    'A point read takes # times as long as with better-sqlite3, an INSERT # times',
    ['one row by primary key', 'autocommit `INSERT`'].map(call => ['sync', 'one node : better-sqlite3', call]),
  ],
  ['Failover after the leader crashes', 'Writes pause for # ms (median)', [['failover', 'median ms', 'leader crash']]],
];

function numberIn(sections: ReadonlyMap<string, string>, [benchmark, column, ...first]: Cell): string | undefined {
  const lines = (sections.get(benchmark) ?? '').split('\n').filter(line => line.startsWith('| '));
  const rows = lines.map(line => line.slice(2, -2).split(' | '));
  const row = rows.find(cells => first.every((text, position) => cells[position] === text));
  return row?.[rows[0]!.indexOf(column)]?.match(/^[\d,.]+/)?.[0];
}

/** Returns the README's section. It leaves out the rows whose source is missing from the page. */
export function headlinesOf(page: string): string {
  const sections = sectionsOf(page);
  const rows = HEADLINES.flatMap(([workload, result, cells]) => {
    const numbers = cells.map(cell => numberIn(sections, cell));
    return numbers.includes(undefined) ? [] : `| ${workload} | ${result.replaceAll('#', () => numbers.shift()!)} |`;
  });
  return ['| Workload | Result |', '| --- | --- |', ...rows].join('\n');
}

/**
 * If the page is from another version or machine, a full run removes its tables, and a partial run labels the new ones.
 * Throws, and writes nothing, if the machine was busy.
 */
export function publish(
  root: string,
  name: string,
  result: Result,
  { identity, disk }: Machine,
  { isPartialRun = false }: { readonly isPartialRun?: boolean } = {},
): void {
  const warning = busyWarning(result.interference);
  if (warning !== undefined) throw new Error(`not published: ${warning}`);
  const pageFile = path.join(root, 'docs/reference/performance.md');
  const readmeFile = path.join(root, 'README.md');
  const old = readFileSync(pageFile, 'utf8');
  const sections = sectionsOf(old);
  const isSameSetup = sections.get('machine')?.startsWith(identity) === true;
  if (!isSameSetup && !isPartialRun) {
    for (const other of sections.keys()) sections.set(other, `Not measured: run \`npm run bench -- --only ${other}\`.`);
    sections.set('machine', `${identity} ${disk}`);
  }
  const label = !isSameSetup && isPartialRun ? `\n\n${identity} ${disk}` : '';
  const page = withSections(old, sections.set(name, render(result.tables, markdownTable) + label));
  const readme = withSections(readFileSync(readmeFile, 'utf8'), new Map([['headlines', headlinesOf(page)]]));
  writeFileSync(pageFile, page);
  writeFileSync(readmeFile, readme);
}
