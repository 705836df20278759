/** The thread that runs the archive's `PackerJobs`. */

import { freeBuffers, findLargeBuffers, Rpc, type ThreadMain } from '../../base/host/index.ts';
import { PackerJobs } from './jobs.ts';

export const main: ThreadMain = port => {
  const receive = new Rpc(port, findLargeBuffers).serve(new PackerJobs());
  return message => {
    receive(message);
    // Free the argument buffers: the caller has transferred them, and no job keeps its arguments.
    freeBuffers(findLargeBuffers(message));
  };
};
