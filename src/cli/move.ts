/** `dqlite-node move`: moves a supervised application to another machine. */

import { sleep } from '../base/host/index.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { parseNodeReport } from '../client/cluster/index.ts';
import { requestReport, LeaderAccess, requireFencing, type WireConnection } from '../client/internal.ts';
import { reportsUnreplicatedFiles } from '../supervisor/index.ts';
import type { ApplicationStatus } from '../protocol/lease/index.ts';
import { CONNECTION_OPTIONS, clusterTargetOf } from './connection-options.ts';
import { duration, flag, text, optionsHelp, parseArguments } from './options.ts';
import { printText } from './print.ts';
import { resolveServer } from './shell/cluster-admin.ts';
import { requestLease } from '../supervisor/process/index.ts';
import { positionalArguments } from './usage.ts';

const OPTIONS = {
  name: text('NAME')`the application, if the cluster has more than one`,
  'timeout-seconds': duration(1, 86_400)`how long to wait for the application (default: 5m)`,
  force: flag`move even if the active machine has files that are not replicated`,
  ...CONNECTION_OPTIONS,
};

export const USAGE: string = `dqlite-node move -s <host:port,...> [--name <name>] <server>

Moves an application that "dqlite-node run" supervises to another machine, and waits until it is running there. The
server is the address or id of that machine's node. New connections are held while the application restarts.

${optionsHelp(OPTIONS)}`;

const POLL_MS = 100;
const RESPONSE_TIMEOUT_MS = 10_000;

export async function run(args: string[]): Promise<number> {
  const { values, positionals } = parseArguments(args, OPTIONS);
  const [server] = positionalArguments(positionals, ['server']);
  const seconds = values['timeout-seconds'] ?? 300;
  const { servers, host } = clusterTargetOf(values);
  const { clock } = host;
  const access = new LeaderAccess(host, servers);
  const withLeader = async <T>(work: (connection: WireConnection) => Promise<T>): Promise<T> => {
    const connection = await access.connect();
    const timer = connection.closeAfter(clock, RESPONSE_TIMEOUT_MS);
    return work(connection).finally(() => {
      timer.cancel();
      connection.close();
    });
  };
  const { address } = await resolveServer(access.cluster, server);
  const { name, epoch } = await withLeader(async connection => {
    await requireFencing(connection);
    if (values.force !== true) {
      const json = await requestReport(connection);
      const applications = json === undefined ? [] : (parseNodeReport(json).applications ?? []);
      const named = applications.filter(one => one.name === (values.name ?? one.name));
      if (named.length === 1) requireReplicatedFiles(named[0]!, address);
    }
    return requestLease(connection, { kind: 'move', application: values.name, address });
  });
  for (
    const endMs = clock.monotonicMs() + seconds * 1000;
    clock.monotonicMs() < endMs;
    await sleep(clock, POLL_MS, true)
  ) {
    // Ignore a failed request: leadership moves along with the application, so the leader may be changing.
    const json = await withLeader(requestReport).catch(() => undefined);
    const status = json === undefined ? undefined : parseNodeReport(json).applications?.find(one => one.name === name);
    if (status === undefined || !isMoveComplete(status, address, epoch)) continue;
    printText(`${name} is running on ${address}`);
    return 0;
  }
  throw new DqliteError('TIMEOUT', `"${name}" is not running on ${address} after ${seconds} s`, {
    hint: MOVE_FAILURE_HINT,
  });
}

/** Throws DqliteError if a move to `target` would leave files behind. */
function requireReplicatedFiles({ name, active, machines }: ApplicationStatus, target: string): void {
  if (active === undefined || active === target) return;
  const machine = machines.find(({ address }) => address === active);
  const reason =
    machine === undefined
      ? 'its supervisor has not reported to the leader'
      : machine.concerns?.find(reportsUnreplicatedFiles)?.message;
  if (reason === undefined || machines.every(({ files }) => files === undefined)) return;
  throw new DqliteError('CONFIGURATION', `moving "${name}" could leave files behind on ${active}: ${reason}`, {
    hint: 'fix that first, or add --force to move without these files',
  });
}

const MOVE_FAILURE_HINT = 'check "dqlite-node status" and the log of that machine';

/** Returns whether the application runs on `address`. `firstEpoch` is the epoch before the move. Throws DqliteError if the move failed. */
function isMoveComplete(
  { name, epoch, active, movingTo, machines }: ApplicationStatus,
  address: string,
  firstEpoch: number,
): boolean {
  const stateOf = (machineAddress: string | undefined): string | undefined =>
    machines.find(machine => machine.address === machineAddress)?.state;
  if (active === address) return stateOf(address) === 'running';
  const isSettled = epoch > firstEpoch ? active !== undefined : stateOf(active) === 'running';
  if (movingTo !== undefined || !isSettled) return false;
  const failure = machines.find(machine => machine.address === address && machine.state === 'backoff')?.failure;
  const reason = failure === undefined ? 'the move was interrupted' : `on ${address} it ${failure}`;
  throw new DqliteError('CONFIGURATION', `"${name}" is on ${active}: ${reason}`, { hint: MOVE_FAILURE_HINT });
}
