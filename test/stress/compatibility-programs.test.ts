/** Programs and commands in the guides of earlier versions run unchanged, and print what those guides say. */

import assert from 'node:assert/strict';
import path from 'node:path';
import {
  LAST_RELEASE,
  releaseFolder,
  RELEASES,
  releasesSince,
  type Release,
} from '../support/builds/earlier-versions.ts';
import { run } from '../support/child.ts';
import { ROOT } from '../support/paths.ts';
import { play, type Guide } from '../support/docs/play.ts';
import { blocksOf } from '../support/docs/readme.ts';
import { gateTestIf } from '../support/gate.ts';

interface Guides extends Pick<Guide, 'server' | 'corrections'> {
  /** Each document uses the nodes and databases of the previous ones. */
  readonly documents: readonly string[];
}

/** A `Date` parameter is written in SQLite's time format, so that the two are comparable. */
const DATES = { '1815-12-10T00:00:00.000Z': '1815-12-10 00:00:00' };

const GUIDES: Readonly<Record<Release['version'], Guides>> = {
  '0.1.0': { documents: ['README.md'], server: '127.0.0.1:9001', corrections: DATES },
  '0.2.0': {
    documents: ['README.md', 'docs/CLIENT.md', 'docs/TOOLS.md'],
    server: '127.0.0.1:9010',
    corrections: DATES,
  },
  '0.3.0': {
    documents: [
      'README.md',
      ...['MEMBERS', 'SECURITY', 'CLIENT', 'INSTANCES', 'TOOLS', 'ORMS', 'BACKUP'].map(name => `docs/${name}.md`),
    ],
    server: '127.0.0.1:9010',
  },
  '0.4.0': { documents: ['README.md', 'docs/guides/client.md'], server: '127.0.0.1:9010' },
  '0.5.0': { documents: ['README.md', 'docs/guides/client.md'], server: '127.0.0.1:9010' },
  '0.6.0': { documents: ['README.md', 'docs/guides/client.md'], server: '127.0.0.1:9010' },
  '0.7.0': { documents: ['README.md', 'docs/guides/client.md'], server: '127.0.0.1:9010' },
  '0.8.0': { documents: ['README.md', 'docs/quick-start.md', 'docs/guides/client.md'], server: '127.0.0.1:9010' },
  '0.9.1': { documents: ['README.md', 'docs/quick-start.md', 'docs/guides/client.md'], server: '127.0.0.1:9010' },
  '0.9.2': { documents: ['README.md', 'docs/quick-start.md', 'docs/guides/client.md'], server: '127.0.0.1:9010' },
  '0.10.0': { documents: ['README.md', 'docs/quick-start.md', 'docs/guides/client.md'], server: '127.0.0.1:9010' },
  '0.11.0': { documents: ['README.md', 'docs/quick-start.md', 'docs/guides/client.md'], server: '127.0.0.1:9010' },
  '0.11.1': { documents: ['README.md', 'docs/quick-start.md', 'docs/guides/client.md'], server: '127.0.0.1:9010' },
  '0.12.0': { documents: ['README.md', 'docs/quick-start.md', 'docs/guides/client.md'], server: '127.0.0.1:9010' },
  '0.13.0': { documents: ['README.md', 'docs/quick-start.md', 'docs/guides/client.md'], server: '127.0.0.1:9010' },
  '0.14.0': { documents: ['README.md', 'docs/quick-start.md', 'docs/guides/client.md'], server: '127.0.0.1:9010' },
  '0.14.1': { documents: ['README.md', 'docs/quick-start.md', 'docs/guides/client.md'], server: '127.0.0.1:9010' },
  '0.15.0': { documents: ['README.md', 'docs/quick-start.md', 'docs/guides/client.md'], server: '127.0.0.1:9010' },
  '1.0.0-rc.1': { documents: ['README.md', 'docs/quick-start.md', 'docs/guides/client.md'], server: '127.0.0.1:9010' },
  '1.0.0-rc.2': { documents: ['README.md', 'docs/quick-start.md', 'docs/guides/client.md'], server: '127.0.0.1:9010' },
  '1.0.0-rc.3': { documents: ['README.md', 'docs/quick-start.md', 'docs/guides/client.md'], server: '127.0.0.1:9010' },
  '1.0.0-rc.4': { documents: ['README.md', 'docs/quick-start.md', 'docs/guides/client.md'], server: '127.0.0.1:9010' },
};

for (const release of RELEASES) {
  const { version } = release;
  const releaseTest = gateTestIf(release === LAST_RELEASE);
  releaseTest(`the examples in the guides of version ${version} still work`, t => {
    const { documents, ...guide } = GUIDES[version];
    const root = releaseFolder(release);
    const blocks = documents.flatMap(document => blocksOf(document, root));
    return play(t, { ...guide, name: path.join('promises', version), blocks });
  });
}

for (const release of releasesSince('0.2.0')) {
  const releaseTest = gateTestIf(release === LAST_RELEASE);
  releaseTest(`programs for version ${release.version} with embedded nodes and HTTPS servers still work`, async t => {
    const env = { ...process.env, GUIDES: releaseFolder(release) };
    const file = path.join(ROOT, 'dist/test/docs/programs.test.js');
    // As a child of a test, Node would report to the parent's runner.
    const { code, stdout } = await run(t, process.execPath, [file], {
      env: { ...env, NODE_TEST_CONTEXT: undefined },
      deadlineMs: 300_000,
    });
    assert.equal(code, 0, stdout);
    assert.match(stdout, /pass [1-9]/);
  });
}
