/**
 * Measures what statement statistics cost the leader. They cannot be turned off, so the nodes run a copy of the build in
 * which SIGUSR2 toggles the meter. One process serves both sides, because two clusters differ by more than that cost.
 */

import { copyFileSync, cpSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { ROOT } from '../../test/support/paths.ts';
import type { ApplicationRequest, Turn } from './application-load.ts';
import { APPLICATION_WORKLOADS, type ApplicationWorkload } from './applications.ts';
import { startCluster } from './cluster.ts';
import { LoadProcess } from './load-process.ts';
import { describeRounds, interleave, type Benchmark, type Limit } from './plan.ts';
import { scriptPath, startCpuClocks } from './processes.ts';
import { medianCell, ratioCell } from './tables.ts';

const SWITCH = `const meter = (globalThis.meter ??= (process.on('SIGUSR2', () => (meter.isOff = !meter.isOff)), { isOff: false }));`;

/** By file and method: what the method returns while the meter is off. */
const SKIPPED: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  'core/engine/statistics/meter.js': {
    ...Object.fromEntries(
      ['recordRun', 'beginWait', 'endWait', 'beginCommitWait', 'advance', 'end'].map(name => [name, '']),
    ),
    measure: 'work()',
    wrapSendable: 'callback',
  },
  'core/sqlite/sqlite.js': { elapsedMs: '0' },
  'core/sqlite/statement.js': { '#collectCounts': '' },
};

/** Throws if a method has been renamed. */
export function addSwitch(root: string): void {
  cpSync(path.join(ROOT, 'dist/src'), path.join(root, 'dist/src'), { recursive: true });
  symlinkSync(path.join(root, 'dist/src'), path.join(root, 'dist/lib'), 'junction');
  copyFileSync(path.join(ROOT, 'package.json'), path.join(root, 'package.json'));
  symlinkSync(path.join(ROOT, 'node_modules'), path.join(root, 'node_modules'), 'junction');
  for (const [name, methods] of Object.entries(SKIPPED)) {
    const file = path.join(root, 'dist/src', name);
    let code = readFileSync(file, 'utf8');
    for (const [method, result] of Object.entries(methods)) {
      const head = new RegExp(`^    ${method}\\(.*\\) \\{$`, 'm');
      if (!head.test(code)) throw new Error(`${name} has no method ${method}: update SKIPPED`);
      code = code.replace(head, `$& if (meter.isOff) return ${result};`);
    }
    writeFileSync(file, `${SWITCH}\n${code}`);
  }
}

export const statistics: Benchmark = {
  summary: "The leader's CPU time with and without statement statistics",
  defaults: {
    // The cost is smaller than the noise of one turn, so it takes many short rounds to see it.
    rounds: 201,
    seconds: 0.02,
    'warm-up': 3000,
    callers: [],
    workloads: ['insert', 'read', 'transaction', 'default', 'parent', 'tpcb'],
  },
  workloads: Object.keys(APPLICATION_WORKLOADS),
  async measure(directory, plan) {
    addSwitch(directory);
    const [leader] = await startCluster(path.join(directory, 'data'), 3, [], directory);
    const args = [scriptPath('application-load'), leader!.address, ROOT];
    const application = new LoadProcess<ApplicationRequest, Turn>('statistics', args, {});
    let isOn = true;
    const table = [['workload', 'callers', 'with', 'without', 'with : without']];
    for (const workload of plan.workloads as ApplicationWorkload[]) {
      const usual = workload === 'insert' || workload === 'read' ? [1, 16, 64] : [16];
      for (const callers of plan.callers.length > 0 ? plan.callers : usual) {
        const cpuUsPerCall = async (withStatistics: boolean, limit: Limit): Promise<number> => {
          if (withStatistics !== isOn) leader!.child!.kill('SIGUSR2');
          isOn = withStatistics;
          // The leader handles the signal during these calls.
          await application.ask({ workload, callers, calls: 10 });
          const cpuUs = startCpuClocks([leader!.child!.pid!]);
          const { calls } = await application.ask({ workload, callers, ...limit });
          return cpuUs()[0]! / calls;
        };
        await interleave([true, false], 1, side => cpuUsPerCall(side, { calls: plan['warm-up'] / 2 }));
        const both = await interleave([true, false], plan.rounds, side =>
          cpuUsPerCall(side, { seconds: plan.seconds }),
        );
        const times = both.map(turns => medianCell(turns, Number));
        table.push([APPLICATION_WORKLOADS[workload], String(callers), ...times, ratioCell(both[0], both[1], 3)]);
      }
    }
    return { tables: [[`The leader's CPU time per call in µs, in ${describeRounds(plan)}.`, table]] };
  },
};
