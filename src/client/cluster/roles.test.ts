import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../test/support/fast-check.ts';
import type { ServerRole } from '../index.ts';
import { nextRoleChange, successorOf, type RoleMember, type RoleTargets } from './roles.ts';

const ROLES: Readonly<Record<string, ServerRole>> = { V: 'voter', S: 'standby', P: 'spare' };

/**
 * Members have ids from 1, and 1 is the leader. V: voter, S: standby, P: spare. Suffixes: `!` offline, `?` unresponsive but not
 * yet considered offline, `x` to be removed, `a` to `c` failure domain, `+` high weight.
 */
function membersOf(text: string): RoleMember[] {
  return text.split(' ').map((word, position) => ({
    id: BigInt(position + 1),
    role: ROLES[word[0]!]!,
    isUp: !/[!?x]/.test(word),
    isOffline: /[!x]/.test(word),
    shouldRemove: word.includes('x'),
    failureDomain: BigInt('abc'.indexOf(/[a-c]/.exec(word)?.[0] ?? 'a')),
    weight: word.includes('+') ? 1n : 0n,
  }));
}

/** Applies changes until none is left. Returns the roles after each one. */
function changes(text: string, targets?: RoleTargets, leader = 1n): string[] {
  let members = membersOf(text);
  const words = new Map(members.map(({ id }, position) => [id, text.split(' ')[position]!.slice(1)]));
  const seen: string[] = [];
  for (let change = nextRoleChange(members, leader, targets); change !== undefined;) {
    const { id, role } = change;
    members = members.flatMap(member => {
      if (member.id !== id) return [member];
      return role === undefined ? [] : [{ ...member, role }];
    });
    const letter = ({ role: own }: RoleMember): string => Object.keys(ROLES).find(key => ROLES[key] === own)!;
    seen.push(members.map(member => `${letter(member)}${words.get(member.id)!}`).join(' '));
    assert.ok(seen.length < 20, `no end: ${seen.join(' | ')}`);
    change = nextRoleChange(members, leader, targets);
  }
  return seen;
}

const CASES: readonly [what: string, members: string, ...after: string[]][] = [
  ['a single node stays a voter', 'V'],
  ['two members become one voter and one standby', 'V P', 'V S'],
  ['two voters keep their votes', 'V V'],
  ['two voters keep their votes while one is briefly unresponsive', 'V V?'],
  ['a third member results in three voters', 'V S S', 'V V S', 'V V V'],
  ['a third member becomes a voter in a cluster of two voters', 'V V P', 'V V V'],
  ['no standby is promoted while the third member is unresponsive', 'V S S?'],
  [
    'additional members become standbys, and the rest stay spares',
    'V V V P P P P',
    'V V V S P P P',
    'V V V S S P P',
    'V V V S S S P',
  ],
  ['an offline voter is replaced before it is demoted', 'V V V! S', 'V V V! V', 'V V P! V'],
  ['a spare that is online again becomes a standby', 'V V P V', 'V V S V'],
  ['a briefly unresponsive voter keeps its vote', 'V V V? S'],
  ['an offline voter keeps its vote if no member can replace it', 'V V V!'],
  ['a standby is preferred over a spare to replace a voter', 'V V! V P S', 'V V! V P V', 'V P! V P V', 'V P! V S V'],
  ['the member with the lowest weight replaces a voter', 'V V! V S+ S', 'V V! V S+ V', 'V P! V S+ V'],
  ['a cluster of five voters keeps five', 'V V V V V S'],
  [
    'a cluster of five voters handles two offline voters',
    'V V V V! V! S S',
    'V V V V! V! V S',
    'V V V P! V! V S',
    'V V V P! V! V V',
    'V V V P! P! V V',
  ],
  ['four voters are reduced to three', 'V V V V', 'V V V S'],
  ['the leader keeps its vote even if it has the highest weight', 'V+ V V V+', 'V+ V V S+'],
  ['a failure domain without a voter gets one', 'Va Va Vb Sc', 'Va Va Vb Vc', 'Va Sa Vb Vc'],
  ['voters are spread across two failure domains', 'Va Va Va Sb', 'Va Va Va Vb', 'Va Va Sa Vb'],
  [
    'a replacement voter comes from a failure domain without one',
    'Va Vb Vc! Sa Sc',
    'Va Vb Vc! Sa Vc',
    'Va Vb Pc! Sa Vc',
  ],
  ['an offline standby becomes a spare', 'V V V S! P', 'V V V P! P', 'V V V P! S'],
  ['a permanently lost spare is removed', 'V V V Px', 'V V V'],
  ['a permanently lost voter is replaced before it is removed', 'V V Vx S', 'V V Vx V', 'V V Px V', 'V V V'],
  ['a permanently lost voter stays a member if it has no replacement', 'V V Vx'],
];

for (const [what, members, ...after] of CASES) {
  test(`role assignment: ${what} (${members})`, () => assert.deepEqual(changes(members), after));
}

test('maintains exactly the configured numbers of voters and standbys', () => {
  assert.deepEqual(changes('V V', { voters: 1 }), ['V S']);
  assert.deepEqual(changes('V V V V V', { voters: 3 }), ['V V V V S', 'V V V S S']);
  assert.deepEqual(changes('V V V S S', { voters: 5 }), ['V V V V S', 'V V V V V']);
  assert.deepEqual(changes('V V V S', { voters: 5 }), [], 'a fourth voter adds nothing');
  assert.deepEqual(changes('V V V S S', { standbys: 1 }), ['V V V S P']);
  assert.deepEqual(changes('V V V P', { standbys: 0 }), []);
});

test('a stopping voter hands its role to an online standby, or keeps it if there is none', () => {
  assert.equal(successorOf(2n, membersOf('V V V S? S+ S')), 6n);
  assert.equal(successorOf(2n, membersOf('Va Vb Vc Sa Sb')), 5n);
  assert.equal(successorOf(4n, membersOf('V V V S S')), undefined, 'it has no vote');
  assert.equal(successorOf(2n, membersOf('V V V P')), undefined, 'a spare has no data');
  assert.equal(successorOf(1n, membersOf('V S')), undefined);
});

test('role assignment always converges, keeps the leader a voter and never loses quorum', async () => {
  const word = fc.tuple(
    fc.constantFrom('V', 'S', 'P'),
    fc.constantFrom('', '!', '?', 'x'),
    fc.constantFrom('a', 'b', 'c'),
  );
  const targets = fc.record(
    { voters: fc.constantFrom(1, 3, 5, 7), standbys: fc.nat({ max: 4 }) },
    { requiredKeys: [] },
  );
  const majority = (text: string): boolean => {
    const voters = text.split(' ').filter(one => one.startsWith('V'));
    return voters.filter(one => !/[!?x]/.test(one)).length > voters.length / 2;
  };
  await fc.assert(
    fc.property(fc.array(word, { maxLength: 9 }), targets, (others, wanted) => {
      const start = ['Va', ...others.map(parts => parts.join(''))].join(' ');
      fc.pre(majority(start));
      for (const state of changes(start, wanted)) {
        assert.ok(state.startsWith('Va') && majority(state), `${start} -> ${state}`);
      }
    }),
    { numRuns: 2000 },
  );
});
