/** The console's panel for `dqlite-node run`, in Chromium. */

import { test } from 'node:test';
import { nodejsHost, stderrLogger } from '../../src/base/host/index.ts';
import { leaseTimeouts } from '../../src/protocol/lease/index.ts';
import { Supervisor, type ProcessExit, type ApplicationInstance } from '../../src/supervisor/process/supervisor.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { Page, withoutBrowser } from '../support/http/browser.ts';

function idleInstance(): ApplicationInstance {
  let stop = (): void => {};
  const ended = new Promise<ProcessExit>(resolve => (stop = () => resolve({ code: 0, text: 'exited with code 0' })));
  return { serving: Promise.resolve(), ended, stop, kill: stop, killAfter() {} };
}

test('the console shows where the application runs and can move it', { skip: withoutBrowser }, async t => {
  const cluster = await TestCluster.start(t, 3, { http: { address: '127.0.0.1:0' } });
  for (const { node, address } of cluster.members) {
    const supervisor = new Supervisor({
      ...{
        host: nodejsHost(),
        logger: stderrLogger('error'),
        times: leaseTimeouts(3000),
        application: 'blog',
        address,
      },
      ...{ listen: undefined, isEverywhere: false, maxRestarts: Infinity, start: idleInstance, onChange() {} },
      leader: () => node.leader?.address,
    });
    t.after(() => supervisor.close());
  }
  const page = await Page.open(t);
  await page.visit(`http://${cluster.members[0]!.node.httpAddress}/`);
  const panel = `document.querySelector('[aria-label="Application blog"]')`;
  await page.becomes(`${panel}?.querySelector('.leader') && ${panel}.querySelector('button') !== null`, 'it runs');
  const button = `${panel}.querySelector('button')`;
  const target = await page.evaluate<string>(`${button}.click(), ${button}.closest('article').firstChild.textContent`);
  await page.evaluate(`document.querySelector('#confirm').click()`);
  await page.becomes(`${panel}?.querySelector('.leader h3')?.textContent === '${target}'`, 'it has moved');
});
