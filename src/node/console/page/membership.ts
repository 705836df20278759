/** Dialogs for leadership transfers, role changes, removals and the witness. Each one explains the consequences. */

import { radioGroup, confirm, type Choice } from './dialog.ts';
import { h } from './dom.ts';
import { fetchJson } from './node.ts';
import { counted } from './words.ts';
import type { Member, Status } from './responses.ts';
import type { Page } from './section.ts';

/** The timeout for a membership change. It is long because a new voter must catch up first. */
const CHANGE_TIMEOUT_MS = 60_000;

const ROLES: readonly Choice[] = [
  ['voter', 'Voter', 'replicates data, votes, and can become the leader'],
  ['standby', 'Standby', 'replicates data and can replace a voter'],
  ['spare', 'Spare', 'does not replicate data'],
];

async function changeMembership(request: object, outcome: string, page: Page): Promise<string> {
  await fetchJson('cluster', request, AbortSignal.timeout(CHANGE_TIMEOUT_MS));
  page.refresh();
  return outcome;
}

export const maySucceed = ({ role, state }: Member): boolean =>
  role === 'voter' && state !== 'leader' && state !== 'gone';

/** Transfers leadership to a member. If that member is already the leader, the user chooses a successor. */
export function askTransfer({ id, address, state }: Member, { members }: Status, page: Page): void {
  const isLeader = state === 'leader';
  const successors = members.filter(maySucceed);
  confirm({
    title: isLeader ? `Transfer leadership away from ${address}?` : `Make ${address} the leader?`,
    content: [
      h('p', {}, 'Writes pause briefly. Open transactions are rolled back, and their clients get an error.'),
      isLeader &&
        radioGroup('to', 'New leader', [
          ['0', 'The most up-to-date voter'],
          ...successors.map((other): Choice => [other.id, other.address]),
        ]),
    ],
    action: 'Transfer leadership',
    perform: values => changeMembership({ transfer: values.get('to') ?? id }, 'Leadership transferred.', page),
  });
}

export function changeRole({ id, address, role, state }: Member, status: Status, page: Page): void {
  confirm({
    title: `Change the role of ${address}?`,
    content: [
      radioGroup(
        'role',
        `New role (currently ${role})`,
        ROLES.filter(([name]) => name !== role),
      ),
      role === 'voter' && h('p', {}, remainingVotersText(id, status)),
      role !== 'voter' &&
        state === 'gone' &&
        h('p', {}, `${address} is down. It cannot become a voter until it has started and caught up.`),
      status.roles !== undefined &&
        h('p.quiet', {}, 'Roles are managed automatically. The leader may revert this change within 10 seconds.'),
    ],
    action: 'Change role',
    perform: values => {
      const next = values.get('role') as string;
      return changeMembership({ assign: id, role: next }, `${address} is now a ${next}.`, page);
    },
  });
}

/** Describes the quorum without one voter. */
function remainingVotersText(id: string, { members, witness }: Status): string {
  const voters = members.filter(other => other.role === 'voter' && other.id !== id);
  const up = voters.filter(({ state }) => state !== 'gone').length;
  const quorum = Math.floor(voters.length / 2) + 1;
  if (up < quorum)
    return `Only ${up} of the other ${voters.length} voters would be up, which is no quorum. Remove a voter that is down first.`;
  const mayFail = witness !== undefined && voters.length === 2 ? 1 : up - quorum;
  const tolerance =
    mayFail > 0 ? `the cluster can tolerate ${counted(mayFail, 'failure')}` : 'if one more fails, writes stop';
  return `${counted(voters.length, 'voter')} will remain: ${tolerance}.`;
}

export function askRemoval({ id, address, role }: Member, status: Status, page: Page): void {
  confirm({
    title: `Remove ${address} from the cluster?`,
    content: [
      h('p', {}, 'The node will stop replicating data and serving clients. Its data directory is not deleted.'),
      role === 'voter' && h('p', {}, remainingVotersText(id, status)),
      h('p', {}, 'Stop its process afterwards: if it restarts with --join, it rejoins the cluster.'),
    ],
    action: 'Remove',
    isDanger: true,
    perform: () => changeMembership({ remove: id }, `${address} was removed from the cluster. Stop its process.`, page),
  });
}

export function changeWitness({ witness }: Status, page: Page): void {
  const field = h('input', {
    name: 'location',
    value: witness?.location ?? '',
    placeholder: 's3://bucket/witness',
    required: witness === undefined,
    pattern: '.*\\S.*',
    autocomplete: 'off',
  });
  confirm({
    title: witness === undefined ? 'Add a witness?' : 'Move the witness, or turn it off?',
    content: [
      h('p', {}, 'The witness decides which of two voters continues when the other is lost. It stores no data.'),
      h('label.stacked', {}, 'S3 location, or the absolute path of a directory that both machines share', field),
      h('p.quiet', {}, 'The location must not be on either machine. Each node uses its own S3 credentials.'),
      witness !== undefined &&
        h('p', {}, 'An empty location turns the witness off. Two machines then have no failover.'),
    ],
    action: 'Save',
    perform: values => {
      const location = (values.get('location') as string).trim();
      return changeMembership(
        { witness: location },
        location === '' ? 'The witness is off.' : `The witness is ${location}.`,
        page,
      );
    },
  });
}
