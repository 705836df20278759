/** The members page: roles, failure tolerance, and the causes of slow writes. */

import { mayAdminister } from './access.ts';
import { applicationPanels } from './applications.ts';
import { longWrites, slowDisks, blockedWrites } from './blockers.ts';
import { factList, h, smallButton, type Child, type Fact } from './dom.ts';
import { latestEvents } from './events.ts';
import { changeRole, changeWitness, askTransfer, askRemoval, maySucceed } from './membership.ts';
import { fetchJson } from './node.ts';
import { keyMetrics } from './rates.ts';
import { bytes, counted, duration, capitalize } from './words.ts';
import type { Member, Status } from './responses.ts';
import type { Page, Section } from './section.ts';

const STATES = {
  leader: ['leader', 'good'],
  upToDate: ['up to date', 'good'],
  reachable: ['reachable', 'plain'],
  behind: ['behind', 'warn'],
  gone: ['down', 'bad'],
} as const;

const WITNESS_STATES = {
  protected: ['protected', 'good'],
  noFailover: ['no failover', 'warn'],
  oneCopy: ['one copy', 'bad'],
  waiting: ['waiting', 'bad'],
  majority: ['not in use', 'plain'],
} as const;

/** Lag below this threshold is not shown, because it only means that entries are in flight. */
const LAG_THRESHOLD_MS = 1000;

export const members: Section<Status> = { name: 'Members', load: () => fetchJson('status'), pollMs: () => 2000, view };

function view(status: Status, page: Page): Child[] {
  const { members: all } = status;
  const leader = all.find(({ state }) => state === 'leader');
  const others = all.filter(member => member !== leader).toSorted((a, b) => (a.address < b.address ? -1 : 1));
  const blocked = blockedWrites(status, page);
  return [
    blocked,
    headline(status, slowDisks(status, page), blocked !== undefined),
    keyMetrics(status, page),
    longWrites(page),
    all.length > 0 &&
      h(
        'section.tree',
        { 'aria-label': 'Cluster members' },
        h('div.top', {}, leader === undefined ? noLeaderCard() : memberCard(leader, status, page)),
        others.length > 0 && h('ul.rest', {}, ...others.map(member => h('li', {}, memberCard(member, status, page)))),
      ),
    ...applicationPanels(status, page),
    latestEvents(status, page),
    clusterDetails(status, page),
  ];
}

/** Returns the status banner. `slowdowns` lists the causes of slow writes. `isBlocked` means that a client blocks other writers. */
function headline(status: Status, slowdowns: readonly string[], isBlocked: boolean): HTMLElement {
  const { canWrite, mayFail, isHealthy, findings, warnings } = status;
  // Omit the "no leader" problem, because the headline already reports it.
  const others = [
    ...findings
      .filter(({ kind, severity }) => severity !== 'warning' && kind !== 'no-leader')
      .map(({ message }) => message),
    ...slowdowns,
    ...warnings.map(warning => `warning: ${warning}`),
  ];
  const isAllGood = isHealthy && mayFail > 0 && slowdowns.length === 0;
  const level = canWrite ? (isAllGood ? 'good' : 'warn') : 'bad';
  return h(
    `section.headline.${level}`,
    { 'aria-label': 'Cluster status' },
    h('h1', {}, canWrite ? (isBlocked ? 'The cluster is up' : 'Accepting writes') : 'Not accepting writes'),
    h('p.lead', {}, toleranceText(status)),
    // Hide the quorum dots if a witness protects the pair, because one voter is then enough.
    status.witness?.state !== 'protected' && quorumDots(status.members),
    others.length > 0 && h('ul.problems', {}, ...others.map(problem => h('li', {}, capitalize(problem)))),
  );
}

function toleranceText({ canWrite, mayFail, members: all, witness }: Status): string {
  if (witness?.state === 'protected') return 'Protected: either node continues if the other is lost.';
  if (witness?.state === 'waiting') return 'No node has taken over. One continues alone only if the witness allows it.';
  if (witness?.state === 'oneCopy') return 'One copy: new commits are stored on one disk only.';
  if (witness?.state === 'noFailover' && canWrite) return 'No failover: the loss of a node can stop writes.';
  if (canWrite && mayFail === 0) return 'If one more node fails, writes stop.';
  if (canWrite) return `The cluster can tolerate ${counted(mayFail, 'node failure')}.`;
  const { up, needed } = voterCounts(all);
  if (needed === 0) return 'No cluster member is responding.';
  if (up >= needed) return 'There is no leader. An election is in progress.';
  return `No leader can be elected until ${counted(needed - up, 'more voter')} ${needed - up === 1 ? 'is' : 'are'} up.`;
}

function voterCounts(all: readonly Member[]): { count: number; up: number; needed: number } {
  const votes = all.filter(({ role }) => role === 'voter');
  const up = votes.filter(({ state }) => state !== 'gone' && state !== 'behind').length;
  return { count: votes.length, up, needed: votes.length === 0 ? 0 : Math.floor(votes.length / 2) + 1 };
}

/** Draws one dot per voter, with a line that marks the quorum. */
function quorumDots(all: readonly Member[]): HTMLElement | undefined {
  const { count, up, needed } = voterCounts(all);
  if (count === 0) return undefined;
  const dots = Array.from({ length: count }, (_, position) =>
    h(`i${position < up ? '.up' : ''}${position === needed - 1 ? '.needed' : ''}`),
  );
  return h(
    'p.votes',
    {},
    h('span.dots', { 'aria-hidden': 'true' }, ...dots),
    `${up} of ${counted(count, 'voter')} up, ${needed} needed`,
  );
}

const noLeaderCard = (): HTMLElement =>
  h(
    'article.member.vacant',
    {},
    h('h2', {}, 'No leader'),
    h('p', {}, 'Reads and writes wait until a leader is elected.'),
  );

function memberCard(member: Member, status: Status, page: Page): HTMLElement {
  const { address, role, state, version, hasAnswered, answer } = member;
  const { leader, term, members: all } = status;
  const [word, level] = STATES[state];
  const since = leader?.forMs === undefined ? '' : `for ${duration(leader.forMs)}`;
  const versions = new Set(all.flatMap(other => other.version ?? []));
  const about =
    versions.size > 1 && version !== undefined ? `${capitalize(role)} · version ${version}` : capitalize(role);
  return h(
    `article.member.${level}${state === 'leader' ? '.leader' : ''}`,
    // The id keeps a focused button from becoming that of another member when the cards change places.
    { id: `member-${member.id}` },
    h('h2', {}, address),
    h(
      'p.state',
      {},
      h(`span.badge.${level}`, {}, word),
      state === 'leader' ? `${since}, term ${term}` : lagText(member),
    ),
    !hasAnswered && h('p.answer', {}, capitalize(answer)),
    h('p.about', {}, about),
    leader !== undefined && mayAdminister() && h('p.actions', {}, ...actions(member, status, page)),
  );
}

function actions(member: Member, status: Status, page: Page): Child[] {
  const { address, state } = member;
  const button = (text: string, ask: typeof askTransfer): HTMLElement =>
    smallButton(text, () => ask(member, status, page), { 'aria-label': `${text} ${address}` });
  if (state === 'leader') {
    const hasSuccessor = status.members.some(maySucceed);
    return [
      hasSuccessor
        ? button('Transfer leadership …', askTransfer)
        : h('span.quiet', {}, 'No other voter is up to take over.'),
    ];
  }
  return [
    maySucceed(member) && button('Make leader …', askTransfer),
    button('Change role …', changeRole),
    button('Remove …', askRemoval),
  ];
}

function lagText({ state, lag: missing, silentMs }: Member): string {
  const silence = state === 'gone' && silentMs !== undefined ? `no response for ${duration(silentMs)}` : '';
  if (missing === undefined) return silence;
  if (missing.entries === 0 || (state === 'upToDate' && missing.ms < LAG_THRESHOLD_MS)) return silence || 'no lag';
  const behind = `${counted(missing.entries, 'entry', 'entries')} behind (${bytes(missing.bytes)}, ${duration(missing.ms)})`;
  return silence === '' ? behind : `${silence}, ${behind}`;
}

function witnessDetail(status: Status, page: Page): HTMLElement {
  const { witness, leader } = status;
  const change =
    leader !== undefined &&
    mayAdminister() &&
    smallButton(witness ? 'Change witness …' : 'Add a witness …', () => changeWitness(status, page));
  if (witness === undefined) return h('span', {}, 'none: two machines need one for failover ', change);
  const [word, level] = WITNESS_STATES[witness.state];
  return h('span', {}, h(`span.badge.${level}`, {}, word), ` ${witness.location} `, change);
}

function clusterDetails(status: Status, page: Page): HTMLElement {
  const { cluster, rights, members: all, others, witness } = status;
  const isEncrypted = all.every(({ encryption }) => encryption?.isOn !== false);
  const versions = new Set(all.flatMap(({ version }) => version ?? []));
  const rows: Fact[] = versions.size === 1 ? [['Version', [...versions]]] : [];
  rows.push(['Encryption', isEncrypted ? 'on' : 'off']);
  rows.push(['Permissions', permissionsText(rights)]);
  if (witness !== undefined || all.length === 2) rows.push(['Witness', witnessDetail(status, page)]);
  rows.push(['Cluster', cluster ?? 'no ID'], ...others.map(({ address, reason }): Fact => [address, reason]));
  return factList(rows);
}

function permissionsText({ isOn, hasLimitedClients }: Status['rights']): string {
  if (isOn) return 'enforced';
  return hasLimitedClients
    ? 'enforced for some clients: all others have full access'
    : 'not enforced: all clients have full access';
}
