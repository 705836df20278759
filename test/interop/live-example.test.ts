/** The page of examples/live in Chromium, on two of three instances, while the third is the leader and is killed. */

import assert from 'node:assert/strict';
import { cpSync, mkdirSync, readFileSync, symlinkSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { administer } from '../../src/client/index.ts';
import { Child } from '../support/child.ts';
import { Page, withoutBrowser } from '../support/http/browser.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const SERVICE = path.join(ROOT, 'examples/live/service.mjs');

async function add(page: Page, text: string): Promise<void> {
  await page.evaluate('document.querySelector("form input").focus()');
  await page.type(text);
  await page.press('Enter');
}

test('the live query example has fewer than 100 lines', () => {
  assert.ok(readFileSync(SERVICE, 'utf8').split('\n').length < 100);
});

test(
  'browser pages on different instances stay in sync while the leader is killed',
  { skip: withoutBrowser },
  async t => {
    const cwd = temporaryDirectory(t);
    mkdirSync(path.join(cwd, 'node_modules'));
    symlinkSync(ROOT, path.join(cwd, 'node_modules/dqlite-node'));
    cpSync(SERVICE, path.join(cwd, 'service.mjs'));
    const servers: string[] = [];
    while (servers.length < 3) servers.push(`127.0.0.1:${await freePort()}`);
    const instances: { readonly address: string; readonly url: string; readonly child: Child }[] = [];
    for (const address of servers) {
      const port = await freePort();
      const env = { ...process.env, ADDRESS: address, CLUSTER: servers.join(), PORT: String(port) };
      const child = new Child(t, process.execPath, ['service.mjs'], { cwd, env });
      instances.push({ address, url: `http://127.0.0.1:${port}/`, child });
    }
    await Promise.all(instances.map(({ child }) => child.line(/^ready /)));
    const admin = administer({ servers, acquireTimeoutMs: 60_000 });
    await until(
      async () => (await admin.servers()).filter(({ role }) => role === 'voter').length === 3,
      'three voters',
    );
    const leader = await admin.leader();

    const pages: Page[] = [];
    for (const { url } of instances.filter(({ address }) => address !== leader.address)) {
      const page = await Page.open(t);
      await page.visit(url);
      await page.becomes('Boolean(document.querySelector("form")?.onsubmit)', 'the page is loaded');
      pages.push(page);
    }
    const [ann, bob] = pages as [Page, Page];
    await add(ann, 'milk');
    await bob.shows(/milk/);

    instances.find(({ address }) => address === leader.address)!.child.signal('SIGKILL');
    await add(bob, '<b>eggs</b>');
    for (const page of pages) await page.shows(/^\s*Add\s+<b>eggs<\/b>\s+milk\s*$/);
    await ann.evaluate('document.querySelector("li:last-child input").click()');
    await bob.becomes('document.querySelector("li:last-child input").checked', 'milk is done');
    assert.deepEqual([ann.complaints, bob.complaints], [[], []]);
  },
);
