/** The options of `serve` for the management of roles. */

import type { NodeOptions } from '../node/index.ts';
import { numberOption, UsageError } from './usage.ts';

export const ROLE_OPTIONS = {
  voters: { type: 'string' },
  standbys: { type: 'string' },
  'replace-after-seconds': { type: 'string' },
  'remove-after-seconds': { type: 'string' },
  'manual-roles': { type: 'boolean' },
} as const;

export const ROLE_USAGE = `  --voters N               how many members vote (default 3). Give all nodes the same options for roles: those of the
                           leader count (docs/operations/membership.md, "Roles")
  --standbys N             how many further members have all data (default 3)
  --replace-after-seconds N
                           when another member takes over the role of one that is gone (default 60)
  --remove-after-seconds N when a member that is gone, and was replaced, is removed from the cluster (default: never)
  --manual-roles           change roles with "cluster assign" only`;

type Values = { readonly [Name in keyof typeof ROLE_OPTIONS]?: string | boolean | undefined };

const MAX_SECONDS = 1e9;

/** Returns undefined if no option concerns roles. Throws UsageError. */
export function rolesOf(values: Values, usage: string): NodeOptions['roles'] {
  const number = (name: keyof Values, min: number, max: number): number | undefined =>
    numberOption(name, values[name] as string | undefined, [min, max], usage);
  const replaceAfter = number('replace-after-seconds', 1, MAX_SECONDS);
  const removeAfter = number('remove-after-seconds', 1, MAX_SECONDS);
  const roles = {
    voters: number('voters', 1, 99),
    standbys: number('standbys', 0, 99),
    replaceAfterMs: replaceAfter && replaceAfter * 1000,
    removeAfterMs: removeAfter && removeAfter * 1000,
  };
  const isManaged = Object.values(roles).some(value => value !== undefined);
  if (values['manual-roles'] !== true) return isManaged ? roles : undefined;
  if (isManaged) throw new UsageError('--manual-roles leaves no role to the other options', usage);
  return false;
}
