/** Prometheus and promtool accept a node's metrics, the alerts and the dashboard's queries. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { Child } from '../support/child.ts';
import { TestCluster } from '../support/cluster/cluster.ts';
import { ask, execute, results } from '../support/http/http.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const DEADLINE_MS = 60_000;

test('the metrics pass promtool check metrics', async t => {
  const cluster = await TestCluster.start(t, 3, { http: { address: '127.0.0.1:0' } });
  const { node } = await cluster.leader();
  await results(node.httpAddress!, execute('CREATE TABLE t (a)'));
  const { text } = await ask(node.httpAddress!, '/metrics');
  const { status, stdout, stderr } = spawnSync('promtool', ['check', 'metrics'], { input: text, encoding: 'utf8' });
  assert.deepEqual([status, stdout, stderr], [0, '', '']);
});

test('each alert fires under its intended conditions', () => {
  const cases = path.join(ROOT, 'test/fixtures/alerts.yaml');
  const { status, stdout, stderr } = spawnSync('promtool', ['test', 'rules', cases], { encoding: 'utf8' });
  assert.equal(status, 0, stdout + stderr);
  for (const [, name] of readFileSync(path.join(ROOT, 'deploy/alerts.yaml'), 'utf8').matchAll(/- alert: (\w+)/g)) {
    assert.match(readFileSync(cases, 'utf8'), new RegExp(`alertname: ${name}\\s+exp_alerts:\\s+- exp_labels`), name);
  }
});

interface Dashboard {
  readonly panels: readonly { readonly title: string; readonly targets?: readonly { readonly expr: string }[] }[];
}

test('each dashboard panel returns data', async t => {
  const archive = temporaryDirectory(t);
  const cluster = await TestCluster.start(t, 3, { http: { address: '127.0.0.1:0' }, archive });
  const { node } = await cluster.leader();
  await results(node.httpAddress!, execute('CREATE TABLE t (a)'));
  const targets = cluster.members.map(member => member.node.httpAddress);

  const directory = temporaryDirectory(t);
  const config = path.join(directory, 'prometheus.yml');
  const job = { job_name: 'dqlite', static_configs: [{ targets }] };
  // JSON is YAML.
  writeFileSync(config, JSON.stringify({ global: { scrape_interval: '1s' }, scrape_configs: [job] }));
  const address = `127.0.0.1:${await freePort()}`;
  const data = path.join(directory, 'data');
  const prometheus = new Child(t, 'prometheus', [
    ...[`--config.file=${config}`, `--storage.tsdb.path=${data}`, `--web.listen-address=${address}`],
  ]);

  const hasResult = async (expression: string): Promise<boolean> => {
    const query = expression.replaceAll('$job', 'dqlite').replaceAll('$__rate_interval', '1m');
    const url = `http://${address}/api/v1/query?query=${encodeURIComponent(query)}`;
    const answer = await fetch(url).catch(() => undefined);
    if (answer === undefined || answer.status === 503) return false;
    const { data: found, error } = (await answer.json()) as { data?: { result: unknown[] }; error?: string };
    assert.equal(error, undefined, query);
    return found!.result.length > 0;
  };
  const { panels } = JSON.parse(readFileSync(path.join(ROOT, 'deploy/grafana.json'), 'utf8')) as Dashboard;
  const expressions = panels.flatMap(({ title, targets: queries = [] }) => queries.map(({ expr }) => [title, expr]));
  assert.ok(expressions.length > 15, `${expressions.length} queries`);
  for (const [title, expression] of expressions) await until(() => hasResult(expression!), title!, DEADLINE_MS);
  prometheus.signal('SIGTERM');
  assert.deepEqual(await prometheus.end(DEADLINE_MS), { code: 0, signal: null });
});
