/** A runner for long historical queries: the engine's read runner, with pages from the archive. */

import { runnerMain } from '../../core/engine/index.ts';
import type { ThreadMain } from '../../base/host/index.ts';
import { PageChannel } from './page-channel.ts';

export const main: ThreadMain = (port, host) => {
  const withSource = { ...host, sourceOf: new PageChannel(request => port.post(request)).sourceOf };
  return runnerMain(port, withSource);
};
