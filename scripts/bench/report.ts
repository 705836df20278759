/** What the benchmark found, as text, Markdown and a chart. */

import { peerTables, syncTables, type CaptionedTable, type Format } from './comparison-tables.ts';
import type { Computing } from './embedded.ts';
import { middle, type FailoverTimes } from './failover.ts';
import { busyWarning, describeInterference, type Interference } from './interference.ts';
import type { LoadResult } from './load.ts';
import type { BesideLong, Pairs } from './long-statements.ts';
import type { PeerCase } from './peers.ts';
import type { Plan } from './plan.ts';
import type { SyncCase } from './sync.ts';
import { markdownTable, number, textTable, type Table } from './tables.ts';
import { WORKLOADS, type WorkloadName } from './workloads.ts';

export interface CaseResult {
  readonly workload: WorkloadName;
  readonly connections: number;
  /** Connections of the C node's run: writers beyond the first only get in each other's way there. */
  readonly peerConnections: number;
  readonly ours: LoadResult;
  readonly peer: LoadResult | undefined;
}

export interface Comparison<Case> {
  readonly plan: Plan;
  readonly cases: readonly Case[];
}

export interface Report {
  readonly date: string;
  readonly command: string;
  readonly machine: string;
  readonly rounds: number;
  readonly seconds: number;
  /** Median time of a durable write of 4 KiB, in microseconds. */
  readonly fsyncUs: number;
  /** Undefined if the system does not report it. */
  readonly interference: Interference | undefined;
  readonly cases: readonly CaseResult[];
  /** One node over TLS; the peer is one in plain text. */
  readonly encrypted: readonly CaseResult[];
  /** Point reads of 16 callers through our client, and as raw bytes. */
  readonly client: { readonly ours: LoadResult; readonly raw: LoadResult } | undefined;
  /** Point reads of 16 connections, and the same while 16 others write. */
  readonly reads: { readonly alone: LoadResult; readonly beside: LoadResult } | undefined;
  /** Three nodes each, and the memory of each process at the end in MiB, the leader's first. */
  readonly cluster:
    | {
        readonly cases: readonly CaseResult[];
        /** Reads of nodes that run with `--leases`. */
        readonly leases: readonly CaseResult[];
        readonly memory: { readonly ours: number[]; readonly peer: number[] };
      }
    | undefined;
  /** Three nodes each, with PostgreSQL among the peers. */
  readonly peers: Comparison<PeerCase> | undefined;
  readonly failover: FailoverTimes | undefined;
  /** `mix` on three nodes, by who computes meanwhile. The application embeds the leader. */
  readonly embedded:
    | { readonly lines: readonly (readonly [who: Computing, result: LoadResult])[]; readonly elections: number }
    | undefined;
  readonly long: readonly BesideLong[] | undefined;
  readonly sync: Comparison<SyncCase> | undefined;
}

const ratio = ({ ours, peer }: CaseResult): string =>
  peer === undefined || peer.rate === 0 ? '' : `${(ours.rate / peer.rate).toFixed(2)}x`;

const HEADINGS = [
  'workload',
  'conns',
  'ours/s',
  'p50 µs',
  'p99',
  'p99.9',
  'errors/s',
  'C conns',
  'C/s',
  'C p50 µs',
  'C p99',
  'C errors/s',
  'ours : C',
];

function cells(result: CaseResult): string[] {
  const { workload, connections, peerConnections, ours, peer } = result;
  return [
    ...[workload, String(connections), number(ours.rate), number(ours.p50), number(ours.p99), number(ours.p999)],
    number(ours.errorRate),
    ...(peer === undefined
      ? ['', '', '', '', '']
      : [String(peerConnections), number(peer.rate), number(peer.p50), number(peer.p99), number(peer.errorRate)]),
    ratio(result),
  ];
}

function heading(report: Report, plan?: Plan): string {
  const { date, machine, fsyncUs } = report;
  const { rounds, seconds } = plan ?? report;
  const warmUp = plan === undefined ? '' : ` after ${number(plan.warmUpCalls)} warm-up calls`;
  return `${date}, ${machine}; medians of ${rounds} rounds of ${seconds} s${warmUp}; a durable write of 4 KiB takes ${fsyncUs} µs`;
}

/** Reasons not to trust the results. */
export function warningsOf({ interference, cases, encrypted, cluster }: Report): string[] {
  const busy = busyWarning(interference);
  const errors = [...cases, ...encrypted, ...(cluster?.cases ?? []), ...(cluster?.leases ?? [])]
    .filter(({ ours }) => ours.errorRate > 0)
    .map(({ workload, connections, ours }) => `errors in ${workload}, ${connections}: ${ours.firstError}`);
  return busy === undefined ? errors : [...errors, busy];
}

function clientLine({ client }: Report): string {
  if (client === undefined) return '';
  const part = Math.round((client.ours.rate / client.raw.rate) * 100);
  return `Our client, 16 callers, point reads: ${number(client.ours.rate)}/s, ${part} % of the ${number(client.raw.rate)}/s of raw messages in the same rounds.`;
}

function readsLine({ reads }: Report): string {
  if (reads === undefined) return '';
  const part = Math.round((reads.beside.rate / reads.alone.rate) * 100);
  return `Point reads of 16 connections while 16 others write: ${number(reads.beside.rate)}/s, ${part} % of the ${number(reads.alone.rate)}/s without them.`;
}

/** What confirming leadership costs: the C node does not. */
function leaseLines({ cluster }: Report): string[] {
  return (cluster?.leases ?? []).map(({ connections, ours }) => {
    const confirmed = cluster!.cases.find(one => one.workload === 'read' && one.connections === connections)!.ours;
    const of = ({ rate, p50 }: LoadResult): string => `${number(rate)}/s, p50 ${number(p50)} µs`;
    const what = `Point reads on three nodes, ${connections === 1 ? 'one connection' : `${connections} connections`}`;
    return `${what}: ${of(confirmed)}; with \`--leases\` ${of(ours)}.`;
  });
}

function encryptedLines({ encrypted }: Report): string[] {
  return encrypted.map(({ workload, connections, ours, peer }) => {
    const of = ({ rate, p50 }: LoadResult): string => `${number(rate)}/s, p50 ${number(p50)} µs`;
    return `\`${workload}\` over TLS, ${connections} conns: ${of(ours)}; in plain text ${of(peer!)}.`;
  });
}

function memoryLine({ cluster }: Report): string {
  if (cluster === undefined || cluster.memory.ours.length === 0) return '';
  const { ours, peer } = cluster.memory;
  const theirs = peer.length === 0 ? '' : `, of the C nodes ${peer.join(', ')} MiB`;
  return `Memory at the end, the leader's first: of ours ${ours.join(', ')} MiB${theirs}.`;
}

function failoverLines({ kills, handovers, acknowledgedRows, foundRows, failures }: FailoverTimes): string[] {
  const line = (what: string, list: readonly number[]): string =>
    `${what}: median ${number(middle(list))} ms, shortest ${number(list[0]!)}, longest ${number(list.at(-1)!)}, of ${list.length}.`;
  return [
    line('A client could not write after SIGKILL of the leader', kills),
    line('and around a planned handover', handovers),
    `${number(acknowledgedRows)} rows acknowledged, ${number(foundRows)} found; calls that failed: ${JSON.stringify(failures)}.`,
  ];
}

function embeddedLines({ embedded }: Report): string[] {
  if (embedded === undefined) return [];
  const each = embedded.lines.map(
    ([who, { rate, p50, p99 }]) => `while ${who} computes ${number(rate)}/s, p50 ${number(p50)} µs, p99 ${number(p99)}`,
  );
  return [`\`mix\` with an embedded leader, 16 conns: ${each.join('; ')}. Elections: ${embedded.elections}.`];
}

function longLines({ long }: Report): string[] {
  if (long === undefined) return [];
  const of = ({ alone, beside }: Pairs): string => {
    const part = middle(beside.map(({ rate }, index) => rate / alone[index]!.rate).sort((a, b) => a - b));
    const slowest = (results: readonly LoadResult[]): string =>
      number(middle(results.map(({ p999 }) => p999).sort((a, b) => a - b)) / 1000);
    return `${Math.round(part * 100)} % of their rate, p99.9 ${slowest(beside)} ms instead of ${slowest(alone)}`;
  };
  return long.map(
    ({ statement, protocol, reads, writes, elections, idleElections }) =>
      `Beside ${statement} (${protocol}): point reads have ${of(reads)}; single INSERTs ${of(writes)}. Elections: ${elections}, in an idle cluster ${idleElections}.`,
  );
}

/** What is said below the tables. */
function notes(report: Report): string[] {
  return [
    ...[clientLine(report), readsLine(report), ...encryptedLines(report), ...leaseLines(report), memoryLine(report)],
    ...embeddedLines(report),
    ...longLines(report),
    ...(report.failover === undefined ? [] : failoverLines(report.failover)),
  ].filter(line => line !== '');
}

const caseTable = (cases: readonly CaseResult[]): Table => [HEADINGS, ...cases.map(cells)];

/** The sections of `peers` and `sync`. */
function comparisons(report: Report, format: Format): (readonly [name: string, text: string])[] {
  const { peers, sync, interference, command } = report;
  const section = (name: string, plan: Plan, tables: readonly CaptionedTable[]): readonly [string, string] => {
    const load = interference === undefined ? '' : `; ${describeInterference(interference)}`;
    const title = `${format === 'text' ? name : `\`${command}\``}: ${heading(report, plan)}${load}.`;
    const render = format === 'text' ? textTable : markdownTable;
    return [name, [title, ...tables.flatMap(([caption, table]) => ['', caption, '', ...render(table)])].join('\n')];
  };
  return [
    ...(peers === undefined ? [] : [section('peers', peers.plan, peerTables(peers.cases, format))]),
    ...(sync === undefined ? [] : [section('sync', sync.plan, syncTables(sync.cases, format))]),
  ];
}

export function textReport(report: Report): string {
  const { cases, cluster } = report;
  const lines = [
    ...(cases.length === 0 ? [] : ['', ...textTable(caseTable(cases))]),
    ...(cluster === undefined ? [] : ['', 'three nodes', ...textTable(caseTable(cluster.cases))]),
    ...(notes(report).length === 0 ? [] : ['', ...notes(report)]),
  ];
  const main = lines.length === 0 ? [] : [[heading(report), ...lines].join('\n')];
  return [...main, ...comparisons(report, 'text').map(([, text]) => text)].join('\n\n');
}

export function hasCases({ cases, cluster }: Report): boolean {
  return cases.length > 0 || cluster !== undefined;
}

/** The parts of the performance page that the run measured, with their markers. */
export function markdownSections(report: Report): (readonly [marker: string, markdown: string])[] {
  return [
    ...(hasCases(report) ? [['npm run bench', markdownCases(report)] as const] : []),
    ...comparisons(report, 'markdown').map(([name, text]) => [`npm run bench: ${name}`, text] as const),
  ];
}

function markdownCases(report: Report): string {
  const { cases, cluster } = report;
  const workloads = new Set([...cases, ...(cluster?.cases ?? [])].map(({ workload }) => workload));
  return [
    `\`${report.command}\`: ${heading(report)}.`,
    ...(cases.length === 0 ? [] : ['', ...markdownTable(caseTable(cases))]),
    ...(cluster === undefined
      ? []
      : ['', 'Three nodes, one of them the leader:', '', ...markdownTable(caseTable(cluster.cases))]),
    '',
    ...Object.entries(WORKLOADS)
      .filter(([name]) => workloads.has(name as WorkloadName))
      .map(([name, description]) => `- \`${name}\`: ${description}.`),
    ...notes(report).flatMap(line => ['', line]),
  ].join('\n');
}

const CHART = { left: 150, width: 720, row: 34, bar: 12, top: 46, right: 170 };

/** Bars of rates, relative to the faster of the two. */
export function chart(report: Report): string {
  const { left, width, row, bar, top, right } = CHART;
  const entries = [
    ...report.cases.map(result => ({ result, label: result.workload as string })),
    ...(report.cluster?.cases ?? []).map(result => ({ result, label: `3 nodes, ${result.workload}` })),
  ];
  const height = top + entries.length * row + 10;
  const span = width - left - right;
  const text = (x: number, y: number, content: string, extra = ''): string =>
    `<text x="${x}" y="${y}" ${extra}>${content}</text>`;
  const bars = entries.flatMap(({ result, label }, index) => {
    const { connections, ours, peer } = result;
    const y = top + index * row;
    const most = Math.max(ours.rate, peer?.rate ?? 0) || 1;
    const own = Math.max(1, Math.round((ours.rate / most) * span));
    const other = peer === undefined ? 0 : Math.max(1, Math.round((peer.rate / most) * span));
    return [
      text(left - 8, y + 16, `${label}, ${connections}`, 'text-anchor="end"'),
      `<rect x="${left}" y="${y}" width="${own}" height="${bar}" fill="#2f6fde"/>`,
      text(left + own + 6, y + 10, `${number(ours.rate)}/s ${ratio(result)}`),
      ...(peer === undefined
        ? []
        : [
            `<rect x="${left}" y="${y + bar + 1}" width="${other}" height="${bar}" fill="#b9bfca"/>`,
            text(left + other + 6, y + bar + 11, `${number(peer.rate)}/s`),
          ]),
    ];
  });
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" font-family="sans-serif" font-size="12">`,
    `<rect width="${width}" height="${height}" fill="#fff"/>`,
    text(left, 18, 'dqlite-node (blue) and C dqlite (grey): workload, connections', 'font-weight="bold"'),
    text(left, 34, heading(report).replaceAll('&', '&amp;').replaceAll('<', '&lt;'), 'fill="#666" font-size="10"'),
    ...bars,
    '</svg>',
    '',
  ].join('\n');
}
