/** The finding of a failed start rehearsal. The command line uses it too, and must not load the node's code for it. */

import type { MonitoredTask } from '../../base/host/index.ts';

/** Describes the check of something that a start needs, such as "its secret file". */
export const startTask = (subject: string): MonitoredTask => ({
  kind: 'cannot-start',
  severity: 'unsafe-restart',
  failure: `fix ${subject}, or this node cannot restart`,
});
