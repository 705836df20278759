/** Collects what the parts of a node have found to be wrong. */

import type { Archiver } from '../../archive/index.ts';
import type { Finding } from '../../lib/finding.ts';
import type { Replica } from '../../replica/index.ts';
import type { Parts } from '../directory/open-directory.ts';

interface Inspected extends Parts {
  readonly replica: Replica;
  readonly archiver: Archiver | undefined;
}

/** Runs for every status request, so it reads only what the parts already know. */
export function findingsOf(node: Inspected): Finding[] {
  const findings: Finding[] = [];
  findings.push(...node.replica.storageFindings);
  findings.push(...(node.archiver?.findings ?? []));
  return findings;
}
