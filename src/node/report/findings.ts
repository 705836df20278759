/** Collects what the parts of a node have found to be wrong. */

import type { Archiver } from '../../archive/index.ts';
import { bytesText } from '../../lib/bytes-text.ts';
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
  const { heldSpace } = node.engine;
  if (heldSpace !== undefined) findings.push(heldSpaceFinding(heldSpace));
  return findings;
}

function heldSpaceFinding({ bytes, reads, oldestMs }: NonNullable<Parts['engine']['heldSpace']>): Finding {
  const message =
    `long reads keep up to ${bytesText(bytes)} of old pages on disk (reads: ${reads}, oldest: ${Math.round(oldestMs / 1000)} s): ` +
    'end idle transactions and unfinished queries, or the node cancels the oldest when the disk is nearly full';
  return { kind: 'space-held', severity: 'warning', message };
}
