/** The first module of each thread. In a bundle, `thread.ts` takes its place. */

import { runThread } from './run-thread.ts';

await runThread({});
