/** Formats the text report of `dqlite-node status`. */

import { onOneLine } from '../base/lib/terminal-text.ts';
import { REPLACE_AFTER_MS, writesText } from '../client/cluster/index.ts';
import type { ArchiveReport, ClusterStatus, MemberStatus, WitnessStatus } from '../client/cluster/index.ts';
import type { ApplicationStatus } from '../protocol/lease/index.ts';
import { formatBytes } from '../base/lib/bytes-text.ts';
import { countWithNoun } from '../base/lib/counted.ts';
import type { Finding } from '../base/lib/finding.ts';
import { alignColumns } from './shell/width.ts';
import { durationText } from './units.ts';

const STATE_LABELS: Readonly<Record<MemberStatus['state'], string>> = {
  leader: 'leader',
  upToDate: 'up to date',
  behind: 'behind',
  reachable: 'reachable',
  gone: 'down',
};

const WITNESS_STATE_LABELS: Readonly<Record<WitnessStatus['state'], string>> = {
  protected: 'protected: either node continues if the other is lost',
  noFailover: 'NO FAILOVER: the loss of a node can stop writes',
  oneCopy: 'ONE COPY: new commits are stored on one disk only',
  waiting: 'waiting: writes stop until the missing node or the witness is back',
  majority: 'not in use with three or more voters',
};

export const witnessText = ({ location, state }: WitnessStatus): string =>
  `${location}, ${WITNESS_STATE_LABELS[state]}`;

/** Returns a line for each finding that has one of these severities. */
function findingLines({ findings }: ClusterStatus, prefix: string, ...severities: Finding['severity'][]): string[] {
  return findings.filter(({ severity }) => severities.includes(severity)).map(({ message }) => `${prefix} ${message}`);
}

/** Archive lag below this threshold is normal and is not shown. */
const ARCHIVE_LAG_THRESHOLD_MS = 5000;

export function statusText(status: ClusterStatus): string {
  const { isHealthy, leader, term, cluster, members } = status;
  const lines = [
    isHealthy ? 'healthy' : 'not healthy:',
    ...findingLines(status, '-', 'unsafe-restart', 'problem'),
    ...findingLines(status, 'warning:', 'warning'),
    '',
  ];
  if (members.length === 0) return joinLines(lines.slice(0, -1));
  const forMs = leader?.forMs;
  // If the leader reports no version, it does not report its time as leader either. `forMs` is then a lower bound that
  // another node observed.
  const isLowerBound = members.some(({ state, version }) => state === 'leader' && version === undefined);
  const leaderText =
    leader === undefined
      ? 'none'
      : `${leader.address}${forMs === undefined ? '' : `, for ${isLowerBound ? 'at least ' : ''}${durationText(forMs)}`}`;
  const overview = [
    ['writes', writesText(status)],
    ['leader', `${leaderText}${term === undefined ? '' : `, term ${term}`}`],
    ['cluster', cluster ?? 'no ID'],
    ['encryption', encryptionText(members)],
    ['permissions', permissionsText(status)],
  ];
  // A C dqlite leader reports neither its version nor its role management settings.
  if (members.some(({ state, version }) => state === 'leader' && version !== undefined)) {
    overview.push(['roles', rolesText(status)]);
  }
  if (status.witness !== undefined) overview.push(['witness', witnessText(status.witness)]);
  if (status.archive !== undefined) overview.push(['archive', archiveText(status.archive)]);
  // A member without a version has sent no report, so it may have an archive.
  else if (members.every(({ version }) => version !== undefined)) overview.push(['archive', 'none']);
  lines.push(...alignColumns(overview), '');
  lines.push(...alignColumns([['id', 'address', 'role', 'version', 'state'], ...members.map(memberRow)]));
  for (const application of status.applications ?? []) lines.push('', ...applicationLines(application));
  if (members.some(({ storage }) => (storage?.pageFileBytes ?? 0) > 0)) {
    const head = ['address', 'page file', 'disk used', 'disk free', 'cache hit rate'];
    lines.push('', ...alignColumns([head, ...members.flatMap(storageRows)]));
  }
  return joinLines(lines);
}

function applicationLines({ name, isEverywhere, epoch, active, movingTo, machines }: ApplicationStatus): string[] {
  const place = active === undefined ? 'no active machine' : `active on ${active}`;
  const move = movingTo === undefined ? '' : `, moving to ${movingTo}`;
  const rows = machines.map(({ address, state, listen, failure, concerns }) => {
    // Show only the start of the message, because the list of problems has the full text.
    const obstacle = concerns?.find(({ severity }) => severity === 'obstacle')?.message.split(': ', 1)[0];
    return [address, state, listen ?? '', obstacle ?? failure ?? ''];
  });
  return [
    `application ${name}: ${isEverywhere ? 'on every machine' : `${place}, epoch ${epoch}${move}`}`,
    ...alignColumns([['address', 'state', 'listens on', 'last failure'], ...rows]),
  ];
}

function storageRows({ address, storage }: MemberStatus): string[][] {
  if (storage === undefined) return [];
  const { cacheHits, cacheMisses, pageFileBytes, diskBytes, diskFreeBytes } = storage;
  const reads = cacheHits + cacheMisses;
  const rate = reads === 0 ? 'no reads' : `${((100 * cacheHits) / reads).toFixed(1)}%`;
  return [[address, ...[pageFileBytes, diskBytes, diskFreeBytes].map(bytes => formatBytes(bytes)), rate]];
}

export function restartCheckText(status: ClusterStatus): string {
  const { findings, restartBlockers } = status;
  // Application problems do not block a restart, because restarting the supervisor fixes most of them.
  const caveat = findings.some(({ kind, severity }) => kind.startsWith('application-') && severity !== 'warning')
    ? ', but the application is not healthy: fix the problems below before you restart its active machine'
    : '';
  return joinLines([
    restartBlockers.length === 0
      ? `ready for the next restart (${writesText(status)})${caveat}`
      : 'not ready for the next restart:',
    ...findingLines(status, '-', 'unsafe-restart'),
    ...findingLines(status, 'warning:', 'problem'),
    ...findingLines(status, 'warning:', 'warning'),
  ]);
}

function joinLines(lines: readonly string[]): string {
  return lines.map(line => `${onOneLine(line)}\n`).join('');
}

function memberRow(member: MemberStatus): string[] {
  const { id, address, role, version } = member;
  return [String(id), address, role, version ?? '?', stateText(member)];
}

function stateText({ state, lag, silentMs, hasAnswered }: MemberStatus): string {
  const parts = [
    state === 'gone' && silentMs !== undefined ? `down for ${durationText(silentMs)}` : STATE_LABELS[state],
  ];
  if (!hasAnswered && state !== 'gone') parts.push('not reachable from this machine');
  if (lag !== undefined && lag.entries > 0) {
    const entries = countWithNoun(lag.entries, 'entry', 'entries');
    // Under load, even an up-to-date member always has some entries in flight.
    parts.push(
      `${entries} ${state === 'upToDate' ? 'in flight' : 'behind'} (${formatBytes(lag.bytes)}, ${durationText(lag.ms)})`,
    );
  }
  return parts.join(', ');
}

function archiveText({ place, entry, lagMs, problem, gap, proof }: ArchiveReport): string {
  const progress = entry === undefined ? 'not checked yet' : `archived up to entry ${entry}`;
  const parts = [`${place}: ${progress}`];
  if (lagMs >= ARCHIVE_LAG_THRESHOLD_MS) parts.push(`${durationText(lagMs)} behind`);
  if (problem !== undefined) parts.push(`CANNOT BE WRITTEN: ${problem}`);
  if (gap !== undefined) parts.push(`entries ${gap.first} to ${gap.last} are missing`);
  if (proof?.defect !== undefined) parts.push(`CANNOT BE RESTORED: ${proof.defect}`);
  parts.push(proof === undefined ? 'not verified yet' : `verified at ${proof.at}, entry ${proof.entry}`);
  return parts.join('; ');
}

function rolesText({ roles, members, witness }: ClusterStatus): string {
  if (roles === undefined) return 'managed manually';
  const { replaceAfterMs = REPLACE_AFTER_MS, removeAfterMs } = roles;
  const voters = members.filter(({ role }) => role === 'voter').length;
  // Promoting a standby requires a leader, so it cannot replace the only voter.
  const canReplace = members.some(
    ({ role, state }) => state !== 'gone' && (role === 'spare' || (role === 'standby' && voters > 1)),
  );
  const parts = [
    canReplace
      ? `a member is replaced after ${durationText(replaceAfterMs)} of downtime`
      : 'automatic, but no spare is available to replace a member',
  ];
  if (removeAfterMs !== undefined) parts.push(`a member is removed after ${durationText(removeAfterMs)} of downtime`);
  if (members.length === 2 && voters === 1 && witness === undefined)
    parts.push('a two-member cluster has one voter and one standby');
  return parts.join('; ');
}

function encryptionText(members: readonly MemberStatus[]): string {
  const known = members.flatMap(({ address, encryption }) =>
    encryption === undefined ? [] : { address, ...encryption },
  );
  if (known.length === 0) return 'unknown';
  const plain = known.filter(({ isOn }) => !isOn);
  if (plain.length === known.length) return 'off';
  const parts = [plain.length === 0 ? 'on' : `disabled on ${plain.map(({ address }) => address).join(', ')}`];
  const [first] = known
    .filter(({ expires }) => expires !== undefined)
    .toSorted((a, b) => (a.expires! < b.expires! ? -1 : 1));
  if (first !== undefined)
    parts.push(`the certificate of ${first.address} is the first to expire, on ${first.expires!.slice(0, 10)}`);
  if (known.some(({ isOpenToMembers }) => isOpenToMembers)) parts.push('any trusted certificate can act as a member');
  const [transitional] = known.filter(({ plainTextUntil }) => plainTextUntil !== undefined);
  if (transitional !== undefined)
    parts.push(`unencrypted connections are accepted until ${transitional.plainTextUntil!}`);
  return parts.join('; ');
}

function permissionsText({ rights: { isOn, hasLimitedClients, obstacles }, members }: ClusterStatus): string {
  const [obstacle] = obstacles;
  if (isOn) return obstacle === undefined ? 'enforced' : `enforced, but not secure: ${obstacle}`;
  if (hasLimitedClients === true) return 'enforced for some clients: all others have full access';
  // An unencrypted cluster cannot enforce permissions, so do not report its obstacles.
  const isPlain = members.some(({ encryption }) => encryption?.isOn === false);
  return obstacle === undefined || isPlain ? 'not enforced: all clients have full access' : `unavailable: ${obstacle}`;
}
