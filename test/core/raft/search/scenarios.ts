/**
 * The initial states and the bounds of the exhaustive search. The scenarios cover the witness, competing elections,
 * fast failover, leadership transfer, leases, the only voter's handover, voters that lost entries, and members that
 * return from snapshots.
 */

import type { Budget, Scenario } from './search.ts';

export interface Bounded extends Scenario {
  /** Replaces parts of `budget` in a long search. Missing if the next larger bound has many millions of states. */
  readonly large?: Budget;
  /** Whether the gate runs this scenario. The full suite runs all of them. */
  readonly isInGate?: true;
}

const TWO = ['voter', 'voter'] as const;
const THREE = ['voter', 'voter', 'voter'] as const;
const ELECTED = ['1 times out', 'settle'];
/** The write tells the follower that it has every committed entry, so it may claim. */
const ARMING = ['1 starts arming', '1 writes', 'settle'];
const ARMED = [...ELECTED, ...ARMING];
const DEMOTIONS = [
  [1, 'standby'],
  [2, 'standby'],
] as const;
/** Restarted nodes have forgotten that they voted a moment ago, so they may campaign. */
const LONG_ELECTED = [...ELECTED, '2 crashes', '3 crashes', '1 times out', 'settle'];
/** With a shared clock all nodes time out together. Only the requests of node 1 arrive. */
const leased = (...links: string[]): string[] => [
  'time passes',
  ...links.map(link => `the next message from ${link} is lost`),
  'settle',
  '1 reads',
  'settle',
];
const LOST_ENTRY = [...ELECTED, '1 writes', 'settle', '3 loses its last entry'];
const missedBy3 = (step: string): string[] => [step, 'the next message from 1 to 3 is lost', 'settle'];
const HEARTBEAT = ['1 times out', 'settle'];

export const SCENARIOS: Record<string, Bounded> = {
  'witness: an armed pair': {
    isInGate: true,
    roles: TWO,
    setup: ARMED,
    budget: { crashes: 1, slowWrites: 1, writes: 1, networkFaults: 1 },
  },
  'witness: changes to an armed pair': {
    roles: TWO,
    setup: ARMED,
    changes: [...DEMOTIONS, 'renew'],
    budget: { crashes: 1, slowWrites: 1, changes: 1 },
    large: { timeouts: 1 },
  },
  'witness: arming races with a change': {
    roles: TWO,
    setup: [...ELECTED, '1 writes', 'settle'],
    changes: [...DEMOTIONS, 'renew'],
    budget: { armings: 1, changes: 1, crashes: 1, slowWrites: 1 },
    large: { timeouts: 1 },
  },
  'witness: a renewed configuration': {
    roles: TWO,
    setup: ARMED,
    changes: [...DEMOTIONS, 'renew'],
    budget: { changes: 2, armings: 1, crashes: 1 },
    large: { slowWrites: 1 },
  },
  'witness: the peer returns after a takeover': {
    isInGate: true,
    roles: TWO,
    setup: [...ARMED, '2 suspects its peer', 'settle'],
    changes: [[1, 'voter'], ...DEMOTIONS],
    budget: { changes: 2, armings: 1, crashes: 1, slowWrites: 1 },
    large: { timeouts: 1 },
  },
  'witness: growing to three voters': {
    roles: ['voter', 'voter', 'standby'],
    setup: ARMED,
    changes: [[3, 'voter']],
    budget: { changes: 1, crashes: 1 },
  },
  'witness: a leadership transfer': {
    roles: TWO,
    setup: ARMED,
    budget: { transfers: 1, crashes: 1, slowWrites: 1 },
    large: { timeouts: 1 },
  },
  'witness: timeouts in an armed pair': {
    roles: TWO,
    setup: ARMED,
    budget: { timeouts: 3 },
    large: { crashes: 1 },
  },
  'witness: timeouts while the key is closed': {
    roles: TWO,
    setup: ARMED,
    changes: [...DEMOTIONS, 'renew'],
    budget: { changes: 1, timeouts: 2 },
    large: { timeouts: 3 },
  },
  'witness: a former leader has closed the key': {
    roles: TWO,
    setup: ARMED,
    changes: DEMOTIONS,
    budget: { changes: 2, timeouts: 1, transfers: 1 },
    large: { timeouts: 2 },
  },
  'witness: timeouts during a promotion': {
    roles: TWO,
    setup: [...ARMED, '2 suspects its peer', 'settle'],
    changes: [[1, 'voter']],
    budget: { changes: 1, timeouts: 2, armings: 1, slowWrites: 1 },
    large: { crashes: 1 },
  },
  'witness: timeouts while shrinking to two voters': {
    roles: THREE,
    setup: LONG_ELECTED,
    changes: [[3, 'standby']],
    budget: { changes: 1, timeouts: 1, suspicions: 1 },
    large: { timeouts: 2 },
  },
  'witness: leases': {
    roles: TWO,
    leases: true,
    setup: [...leased('2 to 1'), ...ARMING],
    budget: { timeouts: 1, crashes: 1 },
    large: { reads: 1, transfers: 1 },
  },
  'witness: an old copy of a directory': {
    roles: TWO,
    setup: [...ARMED, '2 loses its last entry'],
    budget: { timeouts: 2, crashes: 1, networkFaults: 1 },
    large: { timeouts: 3 },
  },
  'witness: a demoted voter still follows the deposed leader': {
    isInGate: true,
    roles: THREE,
    setup: [
      ...ELECTED,
      '1 writes',
      'settle',
      ...missedBy3('1 makes 3 a standby'),
      '1 starts arming',
      ...missedBy3('1 writes'),
    ],
    changes: [[3, 'standby']],
    budget: { writes: 1 },
    large: { slowWrites: 1 },
  },
  'competing elections': {
    isInGate: true,
    roles: THREE,
    setup: [],
    budget: { timeouts: 2 },
    large: { crashes: 1 },
  },
  'competing elections that skip terms': {
    roles: THREE,
    skippedTerms: [2, 1, 0],
    setup: [],
    budget: { timeouts: 2 },
    large: { crashes: 1 },
  },
  'members return from snapshots of different times': {
    isInGate: true,
    roles: THREE,
    skippedTerms: [1, 2, 3],
    setup: [
      ...[...ELECTED, '1 transfers to 3', 'settle'],
      ...['3 crashes', '1 loses its last entry', '2 loses its last entry', 'give up commits'],
    ],
    budget: { timeouts: 2 },
    large: { writes: 1 },
  },
  'witness: a takeover and an election skip terms': {
    roles: TWO,
    skippedTerms: [2, 1],
    setup: ARMED,
    budget: { timeouts: 2, crashes: 1 },
  },
  'fast failover': {
    isInGate: true,
    roles: THREE,
    setup: LONG_ELECTED,
    budget: { suspicions: 2, campaigns: 1, writes: 1, crashes: 1 },
    large: { slowWrites: 1 },
  },
  'reads during a failover': {
    isInGate: true,
    roles: THREE,
    setup: [...LONG_ELECTED, '1 writes', 'settle', ...HEARTBEAT],
    budget: { suspicions: 2, campaigns: 1, crashes: 1 },
    large: { writes: 1 },
  },
  'leadership transfer': {
    roles: THREE,
    setup: ELECTED,
    budget: { transfers: 1, writes: 1, crashes: 1, slowWrites: 1 },
    large: { networkFaults: 1 },
  },
  'leadership transfer with leases': {
    isInGate: true,
    roles: THREE,
    leases: true,
    setup: leased('2 to 1', '2 to 3', '3 to 1', '3 to 2'),
    budget: { transfers: 1, reads: 1, crashes: 1, campaigns: 1 },
  },
  'a leader resigns during a write': {
    roles: THREE,
    setup: ELECTED,
    budget: { resignations: 1, writes: 1, crashes: 1, slowWrites: 1 },
    large: { timeouts: 1 },
  },
  'the leader of a pair with leases resigns': {
    roles: TWO,
    leases: true,
    setup: [...leased('2 to 1'), ...ARMING],
    budget: { resignations: 1, writes: 1, slowWrites: 1 },
    large: { timeouts: 1 },
  },
  'the only voter hands over its vote': {
    isInGate: true,
    roles: ['voter', 'standby'],
    setup: HEARTBEAT,
    changes: [
      [1, 'only voter'],
      [2, 'only voter'],
    ],
    budget: { changes: 1, writes: 1, crashes: 1, slowWrites: 1, timeouts: 1 },
    large: { changes: 2 },
  },
  'the only voter hands over its vote, and both nodes skip terms': {
    roles: ['voter', 'standby'],
    skippedTerms: [2, 1],
    setup: HEARTBEAT,
    changes: [[2, 'only voter']],
    budget: { changes: 1, writes: 1, crashes: 1, slowWrites: 1, timeouts: 1 },
  },
  'a voter has lost an entry': {
    isInGate: true,
    roles: THREE,
    setup: LOST_ENTRY,
    budget: { timeouts: 1, writes: 1, crashes: 1 },
    large: { timeouts: 2, crashes: 0 },
  },
  'a voter that lost an entry is demoted and promoted': {
    roles: THREE,
    setup: [...LOST_ENTRY, ...Array.from({ length: 5 }, () => HEARTBEAT).flat()],
    budget: { timeouts: 2, crashes: 1 },
  },
};
