/** The tests that may be skipped in CI. Any other skip means that a program, a commit or a privilege is missing. */

import type { Outcome, ProcessResult } from './process.ts';

/** The reasons that each file may give. */
const ALLOWED: Readonly<Record<string, readonly string[]>> = {
  'test/core/durability/memory-limit.test.ts': ['systemd cannot create a cgroup with a limit here'],
  'test/interop/compose.test.ts': ['requires Docker with Compose'],
  'test/node/cluster/portable.test.ts': ['requires Windows'],
};

export const maySkip = (file: string): boolean => file in ALLOWED;

export function failUnlistedSkips(file: string, result: ProcessResult): ProcessResult {
  const isAllowed = ({ detail }: Outcome): boolean => ALLOWED[file]?.includes(detail) === true;
  const failures = result.skips
    .filter(skip => !isAllowed(skip))
    .map(({ name, detail }) => ({
      name,
      detail: `skipped (${detail || 'no reason given'}): provide what the test needs, or list it in scripts/test/skips.ts`,
    }));
  return { ...result, skips: result.skips.filter(isAllowed), failures: [...result.failures, ...failures] };
}
