/** The `serve` options for role management. */

import type { NodeOptions } from '../node/index.ts';
import { durationOption } from './units.ts';
import { numberOption, UsageError, type Values } from './usage.ts';

export const ROLE_OPTIONS = {
  voters: { type: 'string' },
  standbys: { type: 'string' },
  'replace-after-seconds': { type: 'string' },
  'remove-after-seconds': { type: 'string' },
  'manual-roles': { type: 'boolean' },
} as const;

export const ROLE_USAGE = `Roles (the leader's options apply, so set the same ones on all nodes; see docs/operations/membership.md):
  --voters N               number of voting members (default: 3)
  --standbys N             number of non-voting members that replicate all data (default: 3)
  --replace-after-seconds DURATION
                           how long a member can be down before its role is reassigned (default: 60s)
  --remove-after-seconds DURATION
                           how long a replaced member can be down before it is removed (default: never)
  --manual-roles           turn off automatic role management; use "cluster assign" instead`;

type RoleValues = Values<typeof ROLE_OPTIONS>;

const MAX_SECONDS = 12_000 * 86_400;

/** Returns undefined if no role option is given. Throws UsageError. */
export function rolesOf(values: RoleValues): NodeOptions['roles'] {
  const number = (name: 'voters' | 'standbys', min: number, max: number): number | undefined =>
    numberOption(name, values[name], [min, max]);
  const seconds = (name: keyof RoleValues & `${string}-seconds`): number | undefined =>
    durationOption(name, values[name], [1, MAX_SECONDS]);
  const replaceAfter = seconds('replace-after-seconds');
  const removeAfter = seconds('remove-after-seconds');
  const roles = {
    voters: number('voters', 1, 99),
    standbys: number('standbys', 0, 99),
    replaceAfterMs: replaceAfter && replaceAfter * 1000,
    removeAfterMs: removeAfter && removeAfter * 1000,
  };
  const isManaged = Object.values(roles).some(value => value !== undefined);
  if (values['manual-roles'] !== true) return isManaged ? roles : undefined;
  if (isManaged) throw new UsageError('--manual-roles cannot be combined with options for automatic role management');
  return false;
}
