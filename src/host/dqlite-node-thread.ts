/** The entry point of each worker thread. In a bundle, `thread.ts` replaces it. */

import { runThread } from './run-thread.ts';

await runThread({});
