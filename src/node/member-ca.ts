/** Reports a node that serves no client because it has no member CA, and keeps it from leading (design rules, "Permissions"). */

import type { BackgroundTasks, MonitoredTask } from '../base/host/index.ts';
import type { Replica } from '../core/replica/index.ts';
import { FAILURES } from '../protocol/wire/index.ts';
import type { NodeParts } from './directory/open-directory.ts';
import type { Reporter } from './report/reporter.ts';

const MEMBER_CA_TASK: MonitoredTask = {
  kind: 'permissions-ineffective',
  severity: 'problem',
  failure: 'it rejects clients',
  logMessage: 'this node rejects clients',
};
/** The first check comes 1 s after the start. While checks fail, they repeat every second. */
const EARLY_MS = 9000;

export function watchMemberCa(tasks: BackgroundTasks, parts: NodeParts, replica: Replica, reporter: Reporter): void {
  const { options, engine, encryption } = parts;
  if (options.tls === undefined && !encryption.report.isOpenToMembers) return;
  const check = async (): Promise<void> => {
    if (!engine.permissions.state.isOn || !encryption.report.isOpenToMembers) return;
    if (engine.isLeading) await handOver(parts, replica, reporter);
    throw new Error(FAILURES.noMemberCa.text);
  };
  tasks.repeat(MEMBER_CA_TASK, check, EARLY_MS);
}

/** Transfers leadership to a voter that has a member CA, if one is up to date. */
async function handOver({ logger }: NodeParts, replica: Replica, reporter: Reporter): Promise<void> {
  const { members } = await reporter.status();
  const successor = members.find(
    ({ role, state, encryption }) => role === 'voter' && state === 'upToDate' && encryption?.isOpenToMembers === false,
  );
  if (successor === undefined) return;
  logger.warn({ reason: 'it has no member CA', to: successor.address }, 'this node gives up leadership');
  await new Promise(resolve => replica.transferLeadership(successor.id, resolve, 'handover'));
}
