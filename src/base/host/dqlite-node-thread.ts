/** The entry point of each worker thread. In a bundle, `thread.ts` replaces it. */

import { enableCompileCache } from './compile-cache.ts';

enableCompileCache();
// A static import would be compiled before the cache is enabled.
const { runThread } = await import('./run-thread.ts');
await runThread({});
