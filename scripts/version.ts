/** Changes the package's version in all files that name the current one. */

import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { UsageError } from '../src/cli/usage.ts';
import { ROOT } from '../test/support/paths.ts';
import { orUsage, scriptArguments } from './options.ts';
import { replaceVersion } from './version/replace.ts';

const USAGE = `npm run set-version -- VERSION

Sets the version, such as 1.2.3 or 1.2.3-rc.1, in the package, the source, the deployment files, the manual and the expected
output of the tests, and dates the changelog's "Unreleased" entry. Text that says which version introduced or measured
something stays as it is. Nothing is committed, tagged or published.`;

const PATHS = ['*.md', 'package.json', 'package-lock.json', 'deploy', 'src/base/lib/version.ts', 'test/cli/*.txt'];
const VERSION_FORMAT = /^\d+\.\d+\.\d+(?:-[a-z]+\.\d+)?$/;

const { positionals } = scriptArguments({}, USAGE, true);
const { version: from } = JSON.parse(readFileSync(path.join(ROOT, 'package.json'), 'utf8')) as { version: string };
const to = orUsage(USAGE, () => {
  const [version = ''] = positionals;
  if (positionals.length !== 1 || !VERSION_FORMAT.test(version)) {
    throw new UsageError(`expected one version, such as 1.2.3, not "${positionals.join(' ')}"`);
  }
  if (version === from) throw new UsageError(`the version is already ${from}`);
  return version;
});

const date = new Date().toISOString().slice(0, 10);
const tracked = execFileSync('git', ['ls-files', '-z', '--', ...PATHS], { cwd: ROOT, encoding: 'utf8' });
for (const file of tracked.split('\0').filter(name => name !== '' && existsSync(path.join(ROOT, name)))) {
  const text = readFileSync(path.join(ROOT, file), 'utf8');
  const replaced = replaceVersion(file, text, { from, to }, date);
  if (replaced === text) continue;
  writeFileSync(path.join(ROOT, file), replaced);
  console.log(file);
}
console.log(`\n${from} is now ${to}. Review the diff, and see what was kept with: git grep -F ${from}`);
