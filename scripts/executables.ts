/** Makes the entry points of the command line executable. npm does that only for `bin`, and only when it installs the package. */

import { chmodSync } from 'node:fs';

for (const name of ['main.js', 'start.cjs']) chmodSync(new URL(`../src/cli/${name}`, import.meta.url), 0o755);
