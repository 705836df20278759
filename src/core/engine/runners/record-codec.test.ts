import assert from 'node:assert/strict';
import { test } from 'node:test';
import { concatParts, encodeUtf8 } from '../../../base/lib/bytes.ts';
import type { JsonFormat } from '../rows/form.ts';
import type { ReadJob } from './read-messages.ts';
import { decodeBatch, encodeBatch } from './record-codec.ts';
import type { RecordedStatement } from './write-messages.ts';

const jobOf = (sql: string, rest: Partial<ReadJob> = {}): ReadJob => ({
  sql: new Uint8Array(encodeUtf8(sql)),
  key: '',
  strictNames: true,
  parameters: undefined,
  form: undefined,
  storedValues: false,
  wallMs: 0,
  timeZone: undefined,
  ...rest,
});

const statementOf = (job: ReadJob, rowid?: bigint): RecordedStatement => ({
  input: {
    job,
    mode: 'script',
    offset: 3,
    usedParameters: 2,
    timeAndSeed: { wallMs: 1.5, seed: Uint8Array.of(7, 8) },
    counters: { lastInsertId: -(2n ** 63n), changes: 4, totalChanges: 5 },
    flags: 0xffff_ffff,
    firstRowid: 7,
    foreignKeyGuard: rowid === undefined ? 'ignoredPragma' : { message: 'rejected' },
  },
  check: { resultDigest: '19 "ä\0"', changesDigest: rowid?.toString(), rowid },
});

test('a batch keeps every input of its statements, including values that JSON cannot represent', () => {
  const positional = [null, 2n ** 63n - 1n, -0, Infinity, 0.1, '\ud800', Uint8Array.of(1), new Uint8Array(0)];
  const parameters = { positional, named: new Map([['__proto__', Uint8Array.of(2, 3)]]) };
  const form = { parameters, style: { head: ['['], afterRow: Uint8Array.of(93) } } as unknown as JsonFormat;
  const script = jobOf('two; statements', { parameters: { bytes: Uint8Array.of(4, 5, 6), schema: 0 } });
  const statements = [
    statementOf(script, 0n),
    statementOf(script),
    statementOf(jobOf('over HTTP', { form, timeZone: 'Asia/Tokyo' }), 9n),
  ];
  assert.deepEqual(decodeBatch(concatParts(encodeBatch(statements, undefined)), undefined), statements);
});

test('a script that spans batches is stored only in the first', () => {
  const script = jobOf('x'.repeat(10_000));
  const batch = concatParts(encodeBatch([statementOf(script)], script));
  assert.ok(batch.length < 1000, `${batch.length} bytes`);
  assert.equal(decodeBatch(batch, script)[0]!.input.job, script);
});
