/** Derives from the members' reports whether a cluster with a witness would survive the loss of a machine. */

import type { MemberStatus, WitnessStatus } from './status-report.ts';
import { reportOf, type Answer } from './survey.ts';

/** Returns undefined if the cluster has no witness. */
export function witnessStatusOf(
  members: readonly MemberStatus[],
  answers: readonly Answer[],
  leading: Answer | undefined,
): WitnessStatus | undefined {
  const known = members.flatMap(member => reportOf(answers, member)?.witness ?? []);
  // Only a leader changes the setting, so the others can be out of date.
  const witness = leading?.report === undefined ? known[0] : leading.report.witness;
  if (witness === undefined) return undefined;
  const { location } = witness;
  const voters = members.filter(({ role }) => role === 'voter');
  if (voters.length > 2) return { location, state: 'majority' };
  if (leading === undefined) return { location, state: 'waiting' };
  if (voters.length < 2) {
    return { location, state: 'oneCopy', reason: oneCopyReason(voters[0]!, members, witness.problem) };
  }
  // Each voter must be able to take over, and only that voter knows whether it can.
  const reasons = voters.flatMap(voter => {
    const { address, hasAnswered, state } = voter;
    const own = reportOf(answers, voter)?.witness;
    if (!hasAnswered || state === 'gone') return `${address} is not responding`;
    if (own?.location !== location) return `${address} does not use this witness`;
    return own.protection === 'protected' ? [] : `${address}: ${own.problem ?? 'it is not ready to take over yet'}`;
  });
  return reasons.length === 0
    ? { location, state: 'protected' }
    : { location, state: 'noFailover', reason: reasons.join('; ') };
}

function oneCopyReason(voter: MemberStatus, members: readonly MemberStatus[], problem: string | undefined): string {
  const others = members.filter(member => member !== voter);
  const back = others.find(({ state, hasAnswered }) => hasAnswered && state !== 'gone');
  const only = `new commits are stored only on ${voter.address}`;
  if (back !== undefined)
    return `${only}, until ${back.address} is a voter${problem === undefined ? '' : `: ${problem}`}`;
  return `${only}, until ${others[0] === undefined ? 'a second node joins' : `${others[0].address} is back`}`;
}
