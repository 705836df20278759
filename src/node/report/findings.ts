/** Collects the problems and warnings that a node's components report. */

import type { Archiver } from '../../recovery/archive/index.ts';
import { bytesText } from '../../base/lib/bytes-text.ts';
import type { Finding } from '../../base/lib/finding.ts';
import type { Replica } from '../../core/replica/index.ts';
import type { NodeParts } from '../directory/open-directory.ts';
import { initialWitness } from '../witness.ts';

interface InspectedNode extends NodeParts {
  readonly replica: Replica;
  readonly archiver: Archiver | undefined;
}

/** Returns the node's findings. It runs for every status request, so it reads only cached state. */
export function findingsOf(node: InspectedNode): Finding[] {
  const { heldSpace } = node.engine;
  return [
    ...node.replica.storageFindings,
    ...(node.archiver?.findings ?? []),
    ...witnessFindings(node.replica.witness, initialWitness(node.options)),
    ...freezeFindings(node),
    ...(heldSpace === undefined ? [] : [heldSpaceFinding(heldSpace)]),
  ];
}

/** Returns the local witness findings. Whether the pair is protected takes both voters' reports: see `client/cluster/status.ts`. */
function witnessFindings(
  { state, setupProblem, isTurnedOff }: Replica['witness'],
  option: string | undefined,
): Finding[] {
  if (state?.waiting !== undefined) {
    const { address, reason, loses } = state.waiting;
    const message = `waiting for ${address}: ${reason}. Overriding this with "dqlite-node recover" would lose ${loses}`;
    return [{ kind: 'waiting-for-peer', severity: 'problem', message }];
  }
  if (option === undefined || option === state?.location) return [];
  if (setupProblem !== undefined || (state === undefined && !isTurnedOff)) {
    const message = `the witness ${option} is not set up: ${setupProblem ?? 'the leader does that, if it has the same option'}`;
    return [{ kind: 'witness-missing', severity: 'problem', message }];
  }
  const message =
    state === undefined
      ? `its witness option ${option} is ignored, because the cluster's witness is turned off`
      : `its witness option ${option} differs from the cluster's witness ${state.location}. Unless "dqlite-node cluster witness" has set that one, ` +
        'the option replaces it when this node leads: give both nodes the same option';
  return [{ kind: 'witness-option-ignored', severity: 'warning', message }];
}

/** Reports older members that would not enforce a freeze. They can be added or promoted after the freeze checked the versions. */
function freezeFindings({ raft, engine }: NodeParts): Finding[] {
  const older = raft.configuration.servers.filter(({ id }) => raft.progress?.get(id)?.supportsFreezing === false);
  if (older.length === 0 || engine.permissions.frozen.length === 0) return [];
  const addresses = older.map(({ address }) => address).join(', ');
  const message = `a member of an older version would accept writes to frozen databases as leader: upgrade or remove ${addresses}`;
  return [{ kind: 'freeze-not-enforced', severity: 'problem', message }];
}

function heldSpaceFinding({ bytes, reads, oldestMs }: NonNullable<NodeParts['engine']['heldSpace']>): Finding {
  const message =
    `long reads keep up to ${bytesText(bytes)} of old pages on disk (reads: ${reads}, oldest: ${Math.round(oldestMs / 1000)} s): ` +
    'end idle transactions and unfinished queries, or the node cancels the oldest when the disk is nearly full';
  return { kind: 'space-held', severity: 'warning', message };
}
