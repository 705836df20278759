/** The tables of the interleaved comparisons, `peers` and `sync`. Sides that did not run have no columns. */

import { APPLICATION_WORKLOADS } from './applications.ts';
import { median, ratioByRound } from './medians.ts';
import {
  COLD_SECONDS,
  PEER_SIDES,
  ROUND_TRIP_MS,
  type Delay,
  type PeerCase,
  type PeerSide,
  type PeerTurn,
} from './peers.ts';
import { SYNC_SIDES, SYNC_WORKLOADS, type SyncCase, type SyncSide } from './sync.ts';
import { number, withoutEmptyColumns, type Table } from './tables.ts';

/** `text` adds the quartiles of each ratio, and all sides' CPU time and latency. */
export type Format = 'text' | 'markdown';
export type CaptionedTable = readonly [caption: string, table: Table];

const NOISE = 'ours : same build';
const PEER_NAMES: Record<PeerSide, string> = {
  ...{ ours: 'ours', twin: 'same build', leases: 'ours', baseline: 'baseline' },
  ...{ postgres: 'PostgreSQL', c: 'C' },
};
const SYNC_NAMES: Record<SyncSide, string> = {
  ...{ ours: 'one node', twin: 'same build', three: 'three nodes', baseline: 'baseline' },
  ...{ 'better-sqlite3': 'better-sqlite3', 'node:sqlite': 'node:sqlite' },
};

const DELAY_NAMES: Record<Delay, string> = {
  'delay-members': `${ROUND_TRIP_MS} ms between members`,
  'delay-all': `${ROUND_TRIP_MS} ms on every link`,
};

function ratioCell(ours: readonly number[], other: readonly number[] | undefined, format: Format): string {
  if (other === undefined) return '';
  const { median: middle, low, high } = ratioByRound(ours, other);
  const quartiles = format === 'text' && ours.length > 1 ? ` (${low.toFixed(2)}-${high.toFixed(2)})` : '';
  return middle.toFixed(2) + quartiles;
}

/** `speeds` has one entry for each row: the speeds of this build and of the baseline, by round. */
function baselineSummary(speeds: readonly (readonly (readonly number[] | undefined)[])[]): string {
  const logs = speeds.flatMap(([ours, other]) => (ours && other ? [Math.log(ratioByRound(ours, other).median)] : []));
  if (logs.length === 0) return '';
  const mean = Math.exp(logs.reduce((sum, log) => sum + log) / logs.length);
  return ` Speed relative to the baseline: ${mean.toFixed(3)} (geometric mean of ${logs.length} rows).`;
}

function medianCell<Turn>(turns: readonly Turn[] | undefined, ...fields: readonly ((turn: Turn) => number)[]): string {
  return turns === undefined ? '' : fields.map(field => number(median(turns.map(field)))).join(' / ');
}

/** The reads with leases get separate rows, in which that cluster is `ours`. */
function peerRows(cases: readonly PeerCase[]): (PeerCase & { readonly label: string })[] {
  const labelOf = ({ workload }: PeerCase): string =>
    workload === 'cold' ? `cold INSERT, first ${COLD_SECONDS} s` : APPLICATION_WORKLOADS[workload];
  const direct = Object.keys({ ...APPLICATION_WORKLOADS, cold: true }).flatMap(name => {
    const own = cases.filter(({ workload, delay }) => workload === name && delay === undefined);
    const withLeases = own.flatMap(({ turns: { leases, postgres, c }, ...rest }) => {
      if (leases === undefined) return [];
      const turns = { ours: leases, ...(postgres && { postgres }), ...(c && { c }) };
      return [{ ...rest, turns, label: 'point read with `--leases`' }];
    });
    return [...own.map(one => ({ ...one, label: labelOf(one) })), ...withLeases];
  });
  const delayed = cases.flatMap(one =>
    one.delay ? { ...one, label: `${labelOf(one)}, ${DELAY_NAMES[one.delay]}` } : [],
  );
  return [...direct, ...delayed];
}

export function peerTables(cases: readonly PeerCase[], format: Format): CaptionedTable[] {
  const rows = peerRows(cases);
  const table = (headings: readonly string[], cells: (turns: PeerCase['turns']) => string[]): Table =>
    withoutEmptyColumns([
      ['workload', 'callers', ...headings],
      ...rows.map(({ label, callers, turns }) => [label, String(callers), ...cells(turns)]),
    ]);
  const rates = (turns: readonly PeerTurn[] | undefined): number[] | undefined => turns?.map(({ rate }) => rate);
  const others = ['postgres', 'c', 'baseline'] as const;
  const throughput = table(
    ['ours/s', ...others.flatMap(side => [`${PEER_NAMES[side]}/s`, `ours : ${PEER_NAMES[side]}`]), NOISE],
    turns => {
      const rate = (side: PeerSide): string => medianCell(turns[side], turn => turn.rate);
      const ratio = (side: PeerSide): string => ratioCell(rates(turns.ours)!, rates(turns[side]), format);
      return [rate('ours'), ...others.flatMap(side => [rate(side), ratio(side)]), ratio('twin')];
    },
  );
  const detailed = format === 'text' ? PEER_SIDES.filter(side => side !== 'leases') : (['ours', 'postgres'] as const);
  const details = (...fields: readonly ((turn: PeerTurn) => number)[]): Table =>
    table(
      detailed.map(side => PEER_NAMES[side]),
      turns => detailed.map(side => medianCell(turns[side], ...fields)),
    );
  const roles = ['leader', 'follower', 'client'] as const;
  // The reader's row would include the CPU time of the writers.
  const cpu = details(...roles.map(role => (turn: PeerTurn) => turn.cpuUs[role])).filter(
    ([label]) => label !== APPLICATION_WORKLOADS.beside,
  );
  const latency = details(...(['p50', 'p99'] as const).map(part => (turn: PeerTurn) => turn[part]));
  const summary = baselineSummary(rows.map(({ turns }) => [rates(turns.ours), rates(turns.baseline)]));
  return [
    [`Calls per second. "${NOISE}" compares two identical clusters, and shows the noise.${summary}`, throughput],
    ['CPU time per call in µs: leader / each follower / client.', cpu],
    ...(format === 'text' ? [['Latency in µs: median / 99th percentile.', latency] as const] : []),
  ];
}

export function syncTables(cases: readonly SyncCase[], format: Format): CaptionedTable[] {
  const shown = SYNC_SIDES.filter(side => format === 'text' || side !== 'twin');
  const others = ['better-sqlite3', 'baseline', 'twin'] as const;
  const table = withoutEmptyColumns([
    ['call', ...shown.map(side => SYNC_NAMES[side]), ...others.map(side => `one node : ${SYNC_NAMES[side]}`)],
    ...cases.map(({ workload, turns }) => {
      const elapsed = (side: SyncSide): number[] | undefined => turns[side]?.map(({ us }) => us);
      const times = (side: SyncSide): string =>
        medianCell(
          turns[side],
          ({ cpuUs }) => cpuUs,
          ({ us }) => us,
        );
      const ratios = others.map(side => ratioCell(elapsed('ours')!, elapsed(side), format));
      return [SYNC_WORKLOADS[workload].label, ...shown.map(times), ...ratios];
    }),
  ]);
  const summary = baselineSummary(
    cases.map(({ turns }) => [turns.ours, turns.baseline].map(side => side?.map(({ us }) => 1 / us))),
  );
  return [
    [`CPU time / elapsed time per call in µs. The ratios compare elapsed time, so lower is better.${summary}`, table],
  ];
}
