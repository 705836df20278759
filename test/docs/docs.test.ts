/**
 * The codecs read and write the examples in docs/internals byte for byte. Cited design rules and sections exist, and
 * the index of the rules is up to date.
 */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import {
  batchHeaderSize,
  decodeMetadata,
  decodeSnapshotMeta,
  encodeBatchHeader,
  encodeMetadata,
  encodeSegmentHeader,
  encodeSnapshotMeta,
} from '../../src/core/disk-format/index.ts';
import { decodeConfiguration, encodeConfiguration } from '../../src/core/raft/configuration.ts';
import { ByteReader, ByteWriter, encodeUtf8 } from '../../src/base/lib/bytes.ts';
import {
  FrameParser,
  ParameterCursor,
  ParameterTuple,
  RowsReader,
  beginMessage,
  decodeRequest,
  decodeResponse,
  encodeRequest,
  encodeResponse,
  endMessage,
  protocolVersion,
  responseType,
  writeColumns,
  writeRow,
  writeRowsEnd,
  type Frame,
  type ParameterValue,
} from '../../src/protocol/wire/index.ts';
import { ROOT } from '../support/paths.ts';

interface Example {
  /** File and line. */
  readonly where: string;
  readonly kind: string;
  readonly lines: readonly string[];
}

function examples(document: string): Example[] {
  const found: Example[] = [];
  let open: { where: string; kind: string; lines: string[] } | undefined;
  for (const [position, line] of readFileSync(path.join(ROOT, 'docs', document), 'utf8')
    .split('\n')
    .entries()) {
    if (open !== undefined && line === '```') {
      found.push(open);
      open = undefined;
    } else if (open !== undefined) {
      open.lines.push(line);
    } else if (line.startsWith('```hex ')) {
      open = { where: `docs/${document}:${position + 1}`, kind: line.slice('```hex '.length), lines: [] };
    }
  }
  return found;
}

/** Parses lines with an offset and up to 16 bytes. The rest of each line is a comment. */
function bytesOf(lines: readonly string[], where: string): Buffer {
  const bytes: number[] = [];
  for (const line of lines) {
    const [, offset, hex] = /^([0-9a-f]{4}) ((?: {1,2}[0-9a-f]{2}\b){1,16})/.exec(line) ?? [];
    assert.ok(offset !== undefined && hex !== undefined, `${where}: ${line}`);
    assert.equal(parseInt(offset, 16), bytes.length, `${where}: ${line}`);
    bytes.push(...Buffer.from(hex.replaceAll(' ', ''), 'hex'));
  }
  return Buffer.from(bytes);
}

interface Streams {
  readonly client: Buffer;
  readonly server: Buffer;
}

function streamsOf({ lines, where }: Example): Streams {
  const streams = { client: Buffer.alloc(0), server: Buffer.alloc(0) };
  for (let position = 0; position < lines.length;) {
    const [, from, size] = /^(C->S|S->C) (\d+) bytes/.exec(lines[position]!) ?? [];
    assert.ok(from !== undefined, `${where}: ${lines[position]}`);
    let end = position + 1;
    while (end < lines.length && /^[0-9a-f]{4} /.test(lines[end]!)) end++;
    const bytes = bytesOf(lines.slice(position + 1, end), where);
    assert.equal(bytes.length, Number(size), `${where}: ${lines[position]}`);
    const name = from === 'C->S' ? 'client' : 'server';
    streams[name] = Buffer.concat([streams[name], bytes]);
    position = end;
  }
  return streams;
}

function framesOf(stream: Uint8Array, where: string): Frame[] {
  const parser = new FrameParser(Infinity);
  parser.push(stream);
  const frames: Frame[] = [];
  for (let frame = parser.next(); frame !== undefined; frame = parser.next()) frames.push(frame);
  assert.equal(parser.bufferedBytes, 0, where);
  return frames;
}

function encodeRows(writer: ByteWriter, body: Uint8Array): void {
  const reader = new RowsReader(body);
  const start = beginMessage(writer, responseType.rows);
  writeColumns(writer, reader.columnNames().map(encodeUtf8));
  for (let row = reader.row(); row !== undefined; row = reader.row()) writeRow(writer, row);
  writeRowsEnd(writer, reader.done);
  endMessage(writer, start);
}

/** Re-encodes a response in each variant, because only the request determines which one applies. One must produce the same bytes. */
function encodedAgain({ type, schema, body }: Frame): string[] {
  return ([undefined, 'legacyServer', 'serversV0'] as const).map(variant => {
    const writer = new ByteWriter();
    try {
      const response = decodeResponse(type, schema, body, variant);
      if (response.kind === 'rows') encodeRows(writer, response.body);
      else encodeResponse(writer, response);
    } catch {
      return '';
    }
    return Buffer.from(writer.written()).toString('hex');
  });
}

function messageOf({ type, schema, body }: Frame): string {
  const header = Buffer.alloc(8);
  header.writeUInt32LE(body.length / 8);
  header[4] = type;
  header[5] = schema;
  return Buffer.concat([header, body]).toString('hex');
}

/** Rebuilds a tuple from its values. */
function again(tuple: ParameterTuple): ParameterTuple {
  const cursor = new ParameterCursor(tuple);
  const values: ParameterValue[] = [];
  while (cursor.next()) values.push(cursor.value() as ParameterValue);
  return ParameterTuple.of(values, tuple.schema);
}

function checkRequests(stream: Uint8Array, where: string): void {
  for (const frame of framesOf(stream, where)) {
    const writer = new ByteWriter();
    const request = decodeRequest(frame.type, frame.schema, frame.body);
    encodeRequest(writer, 'parameters' in request ? { ...request, parameters: again(request.parameters) } : request);
    assert.equal(Buffer.from(writer.written()).toString('hex'), messageOf(frame), where);
  }
}

test('the example messages in docs/internals/wire-protocol.md decode and re-encode correctly', () => {
  const all = examples('internals/wire-protocol.md');
  assert.ok(all.length >= 25, `${all.length} examples`);
  for (const example of all) {
    const { where, kind } = example;
    const { client, server } = streamsOf(example);
    if (kind === 'handshake') {
      assert.equal(client.readBigUInt64LE(), protocolVersion.current);
      checkRequests(client.subarray(8), where);
      continue;
    }
    checkRequests(client, where);
    for (const frame of framesOf(server, where)) {
      // This form is decoded but never encoded: a failure after the rows that a C server had begun to write.
      if (kind === 'read') {
        const failure = decodeResponse(frame.type, frame.schema, frame.body);
        assert.deepEqual(failure, { kind: 'failure', code: 1, message: 'malformed JSON' }, where);
      } else {
        assert.equal(kind, 'wire', where);
        assert.ok(encodedAgain(frame).includes(messageOf(frame)), `${where}: ${messageOf(frame)}`);
      }
    }
  }
});

/** C pads a configuration with uninitialized memory. */
function withoutPadding(bytes: Uint8Array, size: number): string {
  return Buffer.from(bytes).fill(0, size).toString('hex');
}

test('the example files in docs/internals/raft-and-disk-format.md match the implementation', () => {
  const all = examples('internals/raft-and-disk-format.md');
  assert.deepEqual(
    all.map(({ kind }) => kind),
    ['metadata', 'metadata', 'segment', 'snapshot-meta'],
  );
  for (const { kind, lines, where } of all) {
    const bytes = bytesOf(lines, where);
    if (kind === 'metadata') {
      assert.deepEqual(Buffer.from(encodeMetadata(decodeMetadata(bytes))), bytes, where);
    } else if (kind === 'segment') {
      const dataOffset = 8 + batchHeaderSize(1);
      const header = new ByteReader(bytes, 24);
      const term = header.safeUint64('term');
      const data = bytes.subarray(dataOffset);
      const again = Buffer.concat([encodeSegmentHeader(), encodeBatchHeader([{ term, type: 'change', data }]), data]);
      assert.deepEqual(again, bytes, where);
      const configuration = encodeConfiguration(decodeConfiguration(data));
      assert.equal(withoutPadding(data, 34), withoutPadding(configuration, 34), where);
    } else {
      const meta = decodeSnapshotMeta(bytes);
      const configuration = encodeConfiguration(decodeConfiguration(bytes.subarray(32)));
      assert.equal(withoutPadding(bytes.subarray(32), 34), withoutPadding(configuration, 34), where);
      assert.deepEqual(decodeSnapshotMeta(encodeSnapshotMeta(meta)), meta, where);
    }
  }
});

/** All sources and tests, with each comment as one line. */
function* commented(): Generator<[file: string, text: string]> {
  for (const folder of ['src', 'test']) {
    for (const file of readdirSync(path.join(ROOT, folder), { recursive: true, encoding: 'utf8' })) {
      if (!file.endsWith('.ts')) continue;
      const text = readFileSync(path.join(ROOT, folder, file), 'utf8');
      yield [`${folder}/${file}`, text.replaceAll(/\n\s*(?:\*|\/\/) /g, ' ')];
    }
  }
}

function headingsOf(document: string, pattern: RegExp): Set<string> {
  const text = readFileSync(path.join(ROOT, 'docs', document), 'utf8');
  return new Set([...text.matchAll(pattern)].map(([, heading]) => heading!));
}

test('every design rule is cited by at least one comment', () => {
  const parts = readdirSync(path.join(ROOT, 'docs/internals/design-rules'));
  const headings = new Set(parts.flatMap(part => [...headingsOf(`internals/design-rules/${part}`, /^## (.+)$/gm)]));
  const cited = new Set<string>();
  for (const [file, text] of commented()) {
    for (const [, names] of text.matchAll(/design rules((?:,? (?:and )?"[^"]+")+)/gi)) {
      for (const [, name] of names!.matchAll(/"([^"]+)"/g)) {
        assert.ok(headings.has(name!), `${file} cites "${name}"`);
        cited.add(name!);
      }
    }
  }
  assert.deepEqual(
    [...headings].filter(heading => !cited.has(heading)),
    [],
  );
});

/** The pages of docs/internals/design-rules, in the order of the layers. */
const RULE_PAGES = [
  'base',
  'raft',
  'storage',
  'sqlite',
  'engine-commits',
  'engine-transactions',
  'engine-scheduling',
  'engine-administration',
  'server',
  'replica',
  'client',
  'recovery',
  'node',
  'drivers',
  'supervisor',
].map(name => `${name}.md`);

const rulesOf = (text: string): string[] => text.match(/(?<=^## ).+/gm) ?? [];

const anchorOf = (heading: string): string =>
  heading
    .toLowerCase()
    .replaceAll(/[^\w -]/g, '')
    .replaceAll(' ', '-');

function indexRowOf(page: string, text: string): string {
  const opening = /^# (.+)\n\nThese are the \[design rules\]\(\S+\) for (.+)\.$/m.exec(text);
  assert.ok(opening !== null, `${page} must start with a title and the directories that it covers`);
  const [, title, directories] = opening;
  const links = rulesOf(text).map(rule => `[${rule}](design-rules/${page}#${anchorOf(rule)})`);
  return `| [${title}](design-rules/${page}) | ${directories} | ${links.join(' · ')} |\n`;
}

test('the index of the design rules is up to date, and each name is unique', () => {
  const directory = path.join(ROOT, 'docs/internals/design-rules');
  assert.deepEqual(readdirSync(directory).sort(), RULE_PAGES.toSorted());
  const pages = RULE_PAGES.map(page => ({ page, text: readFileSync(path.join(directory, page), 'utf8') }));
  const names = pages.flatMap(({ text }) => rulesOf(text));
  assert.deepEqual(
    names.filter((name, i) => names.indexOf(name) !== i),
    [],
  );

  const file = `${directory}.md`;
  const [introduction] = readFileSync(file, 'utf8').split('\n## Index\n');
  const rows = pages.map(({ page, text }) => indexRowOf(page, text)).join('');
  const index = `${introduction}\n## Index\n\n| page | source | rules |\n| --- | --- | --- |\n${rows}`;
  if (process.env['REWRITE'] !== undefined) writeFileSync(file, index);
  assert.deepEqual(readFileSync(file, 'utf8').split('\n'), index.split('\n'), 'design-rules.md: run npm run rewrite');
});

test('every specification section cited in a comment exists', () => {
  const sections = {
    wire: headingsOf('internals/wire-protocol.md', /^#+ ([\d.]*\d)/gm),
    'raft and disk': headingsOf('internals/raft-and-disk-format.md', /^#+ ([\d.]*\d)/gm),
  };
  let count = 0;
  for (const [file, text] of commented()) {
    const citations = text.matchAll(/(wire|raft and disk) spec sections? (\d[\d.]*(?:(?:,| and| to)+ \d[\d.]*)*)/g);
    for (const [citation, name, numbers] of citations) {
      for (const [number] of numbers!.matchAll(/\d+(?:\.\d+)*/g)) {
        count++;
        assert.ok(sections[name as keyof typeof sections].has(number), `${file}: ${citation}`);
      }
    }
  }
  assert.ok(count > 100, `${count} citations`);
});
