/** The reference pages for log messages, metrics and alerts match the code. */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { ROOT } from '../support/paths.ts';

const DOCUMENT = ['troubleshooting', 'monitoring']
  .map(name => readFileSync(path.join(ROOT, `docs/operations/${name}.md`), 'utf8'))
  .join('\n');

/** The quoted words in a column of the table with this heading. */
function quotedIn(heading: string, column = 0): string[] {
  const [, table = ''] = DOCUMENT.split(`| ${heading} |`, 2);
  const rows = table.split('\n\n', 1)[0]!.split('\n').slice(2);
  return rows.flatMap(row => [...row.split('|')[column + 1]!.matchAll(/`([^`]+)`/g)].map(([, quoted]) => quoted!));
}

const sources = readdirSync(path.join(ROOT, 'src'), { recursive: true, encoding: 'utf8' })
  .filter(file => file.endsWith('.ts') && !file.includes('.test.'))
  .map(file => readFileSync(path.join(ROOT, 'src', file), 'utf8'))
  .join('\n');

test('the documented log messages exist in the code', () => {
  const messages = [...quotedIn('message | level'), ...quotedIn('message | cause and solution')];
  assert.ok(messages.length > 15, `${messages.length} messages were found`);
  // The manual has the messages of `serve`, which name each setting by its flag.
  const withFlags = sources.replaceAll(/\$\{setting\('([\w-]+)'\)\}/g, '--$1');
  for (const message of messages) assert.ok(withFlags.includes(message), message);
});

const exposition = readFileSync(path.join(ROOT, 'src/node/report/prometheus.ts'), 'utf8');
const exposed = [...exposition.matchAll(/'((?:dqlite|process)_\w+)'/g)].map(([, name]) => name!);

test('the documented metrics match the code', () => {
  assert.ok(exposed.length > 20, `${exposed.length} metrics were found`);
  assert.deepEqual(quotedIn('metric').toSorted(), exposed.toSorted());

  const declared = [...sources.matchAll(/export interface (?:Node|Storage)Metrics [^{]*\{([^}]*)\}/g)]
    .map(([, body]) => body)
    .join();
  const names = [...declared.matchAll(/readonly (\w+):/g)].map(([, name]) => name!);
  assert.deepEqual(quotedIn('metric', 1).toSorted(), names.toSorted());
});

test('alerts and the dashboard use only existing metrics, and every alert is documented', () => {
  const read = (name: string): string => readFileSync(path.join(ROOT, 'deploy', name), 'utf8');
  const alerts = read('alerts.yaml');
  for (const [file, text] of Object.entries({ alerts, dashboard: read('grafana.json') })) {
    const used = [...text.matchAll(/\b(?:dqlite|process)_\w+/g)].map(([name]) => name);
    assert.ok(used.length > 10, `${file}: ${used.length} metrics were found`);
    const isExposed = (name: string): boolean =>
      exposed.includes(name.replace(/(?<=seconds)_(?:bucket|sum|count)$/, ''));
    assert.deepEqual(
      used.filter(name => !isExposed(name)),
      [],
      file,
    );
  }
  const names = [...alerts.matchAll(/- alert: (\w+)/g)].map(([, name]) => name!);
  assert.deepEqual(quotedIn('alert'), names);
});
