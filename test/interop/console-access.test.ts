/** The console shows a refusal as a refusal, offers only what the user may do, and drops its data when access ends. */

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test, type TestContext } from 'node:test';
import { createSecret, silentLogger } from '../../src/base/host/index.ts';
import { administer } from '../../src/client/index.ts';
import { Node } from '../../src/node/index.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { Page } from '../support/http/browser.ts';
import { choose, HTTP, options, runSql } from '../support/http/console.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const TOKEN = 'the-token-of-this-user';
const CLIENT = `token:${createHash('sha256').update(TOKEN).digest('hex')}`;

async function signIn(page: Page, token: string): Promise<void> {
  await page.shows(/Sign in/);
  await page.evaluate('document.querySelector("#token").select()');
  await page.type(token);
  await page.press('Enter');
}

async function start(t: TestContext, voters: number): Promise<{ cluster: TestCluster; page: Page }> {
  const http = { ...HTTP.http, tokens: [TOKEN] };
  const cluster = await TestCluster.start(t, voters, { secret: createSecret(), http, archive: temporaryDirectory(t) });
  const db = await cluster.client('shop');
  await db.exec("CREATE TABLE tea (name); INSERT INTO tea VALUES ('Assam')");
  const page = await Page.open(t);
  await page.visit(`http://${(await cluster.leader()).node.httpAddress}/`);
  return { cluster, page };
}

test(
  'an invalid token returns to the form, and signing out or removing the token clears the page',
  options,
  async t => {
    const { cluster, page } = await start(t, 1);
    await signIn(page, `“${TOKEN}\u200b”`);
    await page.shows(/Invalid token/);
    await signIn(page, TOKEN);
    await choose(page, 'Tables');
    await page.shows(/Assam/);
    await choose(page, 'Sign out');
    await page.shows(/Sign in/);
    assert.equal(await page.evaluate('sessionStorage.length'), 0);

    await signIn(page, TOKEN);
    await choose(page, 'SQL');
    await page.shows(/Read-only mode/);
    await runSql(page, 'SELECT name FROM tea');
    await page.shows(/Assam/);
    cluster.members[0]!.node.renewHttp({ ...HTTP.http, tokens: ['another-token-of-this-test'] });
    await page.shows(/Sign in[^]*Invalid token/);
    assert.doesNotMatch(await page.evaluate('document.body.innerHTML'), /Assam/);
    assert.doesNotMatch(await page.evaluate('JSON.stringify([sessionStorage, location.hash])'), /tea/);
  },
);

test('signing out clears the screen while the node hangs', options, async t => {
  const { page } = await start(t, 1);
  await signIn(page, TOKEN);
  await choose(page, 'Tables');
  await page.shows(/Assam/);
  // The reload can only begin after the click's task has ended.
  const signOut = 'document.querySelector("#account button").click(), document.body.innerText';
  assert.equal(await page.evaluate(signOut), '');
});

test('a reader is offered no changes, and loses the rows on the screen with the permission', options, async t => {
  const { cluster, page } = await start(t, 3);
  await cluster.admin.grant({ client: CLIENT, right: 'read', database: 'shop' });
  await cluster.admin.enforcePermissions(true);
  const isAbsent = async (text: RegExp): Promise<void> =>
    assert.doesNotMatch(await page.evaluate('document.body.innerText'), text);
  await signIn(page, TOKEN);
  await page.shows(/Accepting writes/);
  await isAbsent(/Remove|Transfer|Change role/);
  await choose(page, 'Metrics');
  await page.shows(/Only administrators may read the events/);
  assert.doesNotMatch(await page.evaluate('document.querySelector("#parts").innerText'), /Activity|History/);
  await choose(page, 'Databases');
  await page.shows(/shop[^]*SQL/);
  await isAbsent(/History/);
  await page.evaluate('location.hash = "#history"');
  await page.shows(/The history of shop requires the owner permission/);
  await choose(page, 'Backup');
  await choose(page, 'Recent changes');
  await choose(page, 'Compare with previous state');
  await page.shows(/tea 1 added/);
  await isAbsent(/Restore …|Restore all/);
  await choose(page, 'SQL');
  await page.shows(/you have no permission to write to shop/);
  await isAbsent(/Allow changes/);
  await runSql(page, 'SELECT name FROM tea');
  await page.shows(/Assam/);

  await cluster.admin.revoke({ client: CLIENT, database: 'shop' });
  await page.shows(/No access to any database/);
  await isAbsent(/Assam/);
  for (const link of ['Tables', 'Databases', 'Backup']) {
    await choose(page, link);
    await page.shows(/No access to any database/);
  }
});

test('removing a voter that the quorum needs is refused', options, async t => {
  const { cluster, page } = await start(t, 3);
  const leader = await cluster.leader();
  const [lost, healthy] = cluster.members.filter(member => member !== leader);
  await signIn(page, TOKEN);
  await lost!.stop();
  await page.shows(new RegExp(`${lost!.address}\\s+down`));
  await page.evaluate(`document.querySelector('[aria-label="Change role … ${healthy!.address}"]').click()`);
  await page.shows(/Change the role[^]*Only 1 of the other 2 voters would be up/);
  await page.press('Escape');
  await page.becomes('document.querySelector("dialog") === null', 'the dialog is closed');
  await page.evaluate(`document.querySelector('[aria-label="Remove … ${healthy!.address}"]').click()`);
  await page.shows(/Only 1 of the other 2 voters would be up/);
  await page.evaluate('document.querySelector("#confirm").click()');
  await page.becomes('document.querySelector("dialog .problem").innerText.includes("quorum")', 'the leader refuses');
  assert.equal((await cluster.admin.servers()).length, 3);
});

test('the warnings of a node that waited for its cluster end when it has joined', options, async t => {
  const join = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
  const nodes = await Promise.all(
    join.map(address => Node.start({ ...HTTP, join, address, directory: temporaryDirectory(t), logger: silentLogger })),
  );
  try {
    const page = await Page.open(t);
    await page.visit(`http://${nodes[0]!.httpAddress}/`);
    const failures = async (): Promise<number> =>
      (await (await fetch(`http://${nodes[0]!.httpAddress}/metrics`)).text()).split('kind="task-failing"').length - 1;
    await until(async () => (await failures()) > 0, 'the wait is reported', 120_000);
    await administer({ servers: join }).bootstrap();
    await until(() => nodes.every(({ role }) => role === 'voter' || role === 'standby'), 'both nodes have joined');
    await until(async () => (await failures()) === 0, 'the warnings end', 5000);
    await page.shows(/^(?![^]*waits to become)[^]*Accepting writes/);
  } finally {
    await Promise.all(nodes.map(node => node.close()));
  }
});
