/** Selects the results of the performance page that the README's table and the charts show. */

import { barChart, type Bar, type Panel } from './chart.ts';
import { markdownTable } from './tables.ts';

/** The generated text of the page, by benchmark. */
type PageSections = ReadonlyMap<string, string>;

/** A cell of the page: its benchmark, its column, and the first cells of its row. */
type Cell = readonly [benchmark: string, column: string, ...row: string[]];

interface Headline {
  readonly workload: string;
  readonly peer: string;
  readonly cells: readonly [ours: Cell, theirs: Cell];
}

const mixRate = (mix: string, mode: string): Cell => ['transactions', 'calls/s', mix, mode];
const peersRate = (side: string, workload: string, callers = '16'): Cell => ['peers', `${side}/s`, workload, callers];
const clusterRate = (side: string, workload: string): Cell => ['cluster', `${side}/s`, workload, '16'];
const READ = 'point read';
const LEASED_READ = 'point read with `--leases`';
const READ_COMMITTED = 'PostgreSQL READ COMMITTED';
const SERIALIZABLE = 'PostgreSQL SERIALIZABLE';
const jobsRate = (side: string): Cell => ['jobs', side, 'run, default settings', '0'];

const headline = (workload: string, peer: string, ...cells: Headline['cells']): Headline => ({ workload, peer, cells });

export const HEADLINES: readonly Headline[] = [
  headline('INSERT', 'PostgreSQL', peersRate('ours', 'INSERT'), peersRate('PostgreSQL', 'INSERT')),
  headline(
    'INSERT, one caller',
    'PostgreSQL',
    peersRate('ours', 'INSERT', '1'),
    peersRate('PostgreSQL', 'INSERT', '1'),
  ),
  headline('Point read', 'PostgreSQL', peersRate('ours', READ), peersRate('PostgreSQL', READ)),
  headline('Point read with `--leases`', 'PostgreSQL', peersRate('ours', LEASED_READ), peersRate('PostgreSQL', READ)),
  headline('Point read, one caller', 'PostgreSQL', peersRate('ours', READ, '1'), peersRate('PostgreSQL', READ, '1')),
  headline(
    'TPC-C-like transactions',
    'PostgreSQL',
    mixRate('TPC-C-like', 'default'),
    mixRate('TPC-C-like', READ_COMMITTED),
  ),
  headline('Background jobs', 'graphile-worker', jobsRate('ours'), jobsRate('graphile-worker')),
  headline('1 kB write', 'C dqlite', clusterRate('ours', '1 kB write'), clusterRate('C', '1 kB write')),
  headline('Point read', 'C dqlite', clusterRate('ours', READ), clusterRate('C', READ)),
];

const valueOf = (text: string): number => Number(text.replaceAll(',', ''));

function numberIn(sections: PageSections, [benchmark, column, ...first]: Cell): string | undefined {
  const lines = (sections.get(benchmark) ?? '').split('\n').filter(line => line.startsWith('| '));
  const rows = lines.map(line => line.slice(2, -2).split(' | '));
  const row = rows.find(cells => first.every((text, position) => cells[position] === text));
  return row?.[rows[0]!.indexOf(column)]?.match(/^[\d,.]+/)?.[0];
}

/** A section from another version or machine than the page's ends with its own label. */
function setupOf(sections: PageSections, benchmark: string): string {
  const lastLine = sections.get(benchmark)!.split('\n').at(-1)!;
  return lastLine.startsWith('| ') ? sections.get('machine')! : lastLine;
}

/** Returns the README's section. It leaves out the rows whose source is missing from the page. */
export function headlinesOf(sections: PageSections): string {
  const table = [['Calls per second', 'Peer', 'dqlite-node', "Peer's result", 'Ratio']];
  const setups = new Map<string, string[]>();
  for (const { workload, peer, cells } of HEADLINES) {
    const [ours, theirs] = cells.map(cell => numberIn(sections, cell));
    if (ours === undefined || theirs === undefined) continue;
    table.push([workload, peer, ours, theirs, (valueOf(ours) / valueOf(theirs)).toFixed(2)]);
    const isAmbiguous = HEADLINES.some(other => other.workload === workload && other.peer !== peer);
    setups.getOrInsert(setupOf(sections, cells[0][0]), []).push(isAmbiguous ? `${workload} (${peer})` : workload);
  }
  // The first row's setup applies unless another one names the row.
  const notes = setups.entries().map(([setup, rows], i) => (i === 0 ? setup : `${rows.join(', ')}: ${setup}`));
  return [markdownTable(table).join('\n'), ...notes].join('\n\n');
}

/** Takes cells by their labels, and leaves out those that are missing from the page. */
function barsOf(sections: PageSections, cells: Readonly<Record<string, Cell>>): Bar[] {
  return Object.entries(cells).flatMap(([label, cell]) => {
    const text = numberIn(sections, cell);
    if (text === undefined) return [];
    return { label, value: valueOf(text), isOurs: label.includes('dqlite-node') };
  });
}

function mixPanel(sections: PageSections, title: string, mix: string): Panel {
  const bars = barsOf(sections, {
    'dqlite-node, default': mixRate(mix, 'default'),
    'dqlite-node, optimistic': mixRate(mix, '`optimistic`'),
    [SERIALIZABLE]: mixRate(mix, SERIALIZABLE),
    [READ_COMMITTED]: mixRate(mix, READ_COMMITTED),
  });
  return { title, groups: [bars] };
}

function callersPanel(sections: PageSections, title: string, workload: string): Panel {
  const groups = ['1', '16', '64'].map(count => {
    const callers = count === '1' ? '1 caller' : `${count} callers`;
    return barsOf(sections, {
      [`${callers}, dqlite-node`]: peersRate('ours', workload, count),
      [`${callers}, dqlite-node --leases`]: peersRate('ours', `${workload} with \`--leases\``, count),
      [`${callers}, PostgreSQL`]: peersRate('PostgreSQL', workload, count),
    });
  });
  return { title, groups };
}

/** Returns the charts by their paths in the repository. */
export function chartsOf(sections: PageSections): Record<string, string> {
  return {
    'docs/transactions.svg': barChart('Calls per second from three instances, 1 ms apart (higher is better)', [
      mixPanel(sections, 'ORM-style shop', 'shop'),
      mixPanel(sections, 'TPC-C-like', 'TPC-C-like'),
    ]),
    'docs/throughput.svg': barChart('Calls per second on three servers (higher is better)', [
      callersPanel(sections, 'INSERT', 'INSERT'),
      callersPanel(sections, 'Point read', READ),
      callersPanel(sections, 'Default transaction', 'default transaction'),
    ]),
  };
}
