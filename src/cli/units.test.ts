import assert from 'node:assert/strict';
import { test } from 'node:test';
import { silentLogger } from '../base/host/index.ts';
import { formatBytes } from '../base/lib/bytes-text.ts';
import { NODE_OPTIONS, nodeOptionsOf } from './node-options.ts';
import { parseOptions } from './options.ts';
import { durationOption, durationText, sizeOption } from './units.ts';

test('parses sizes with decimal and binary units, and bare numbers as bytes', () => {
  const sizes = {
    0: 0,
    4096: 4096,
    '2GB': 2e9,
    '2gb': 2e9,
    '1.5 MB': 1.5e6,
    '512MiB': 2 ** 29,
    '0.1B': 1,
    '1TB': 1e12,
    '500M': 5e8,
    '1Gi': 2 ** 30,
  };
  for (const [text, bytes] of Object.entries(sizes)) assert.equal(sizeOption('x', text), bytes, text);
  for (const text of ['', '2i', '2GG', '-1MB', '1.5', '1,5GB', '1e9', 'GB', '30s', '99999TB', '1constructor']) {
    assert.throws(() => sizeOption('x', text), { name: 'UsageError', message: /^--x must be a size/ }, text);
  }
});

test('converts durations to the unit in the name of the option', () => {
  const range = [1, 3_600_000] as const;
  const durations = { 250: 250, '250ms': 250, '1.1s': 1100, '5m': 300_000, '5 min': 300_000, '1h': 3_600_000 };
  for (const [text, ms] of Object.entries(durations)) assert.equal(durationOption('x-ms', text, range), ms, text);
  for (const text of ['', '0s', '2h', '1.5', '-1s', '2GB', 's']) {
    assert.throws(() => durationOption('x-ms', text, range), /--x-ms must be a duration from 1ms to 1h, not/, text);
  }
  assert.throws(() => durationOption('x-days', '36h', range), /must be a whole number of days, not "36h"/);
});

test('serve passes parsed sizes and durations to the node', () => {
  const limits = '--busy-timeout-ms 30s --max-step-ms 7 --max-database-bytes 2GB';
  const others = '--replace-after-seconds 5m --remove-after-seconds 1000000000 --archive a --archive-days 2w';
  const values = parseOptions(`--address 127.0.0.1:1 --dir d ${limits} ${others}`.split(' '), NODE_OPTIONS);
  const { engine = {}, roles, archive } = nodeOptionsOf(values, silentLogger);
  assert.deepEqual([engine.busyTimeoutMs, engine.maxStepMs, engine.maxDatabaseBytes], [30_000, 7, 2e9]);
  assert.deepEqual(roles, { voters: undefined, standbys: undefined, replaceAfterMs: 300_000, removeAfterMs: 1e12 });
  assert.equal((archive as { days: number }).days, 14);
});

test('prints sizes and durations in the form that options accept', () => {
  assert.deepEqual([0, 999, 4144, 999_600, 2e9].map(formatBytes), ['0B', '999B', '4.1kB', '1MB', '2GB']);
  assert.deepEqual([8200, 30_000, 600_000, 10_800_000, 259_200_000].map(durationText), [
    '8.2s',
    '30s',
    '10m',
    '3h',
    '3d',
  ]);
});
