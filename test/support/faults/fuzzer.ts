/**
 * Seeded hostile clients. Valid sessions are mutated in many ways, truncated, fragmented, reset, abandoned, or never read. The
 * seed determines what a session sends, but not when its bytes arrive.
 */

import net from 'node:net';
import { SQL_RUNTIME } from '../../../src/base/host/index.ts';
import { encodeUtf8 } from '../../../src/base/lib/bytes.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';
import { encodeSnapshotHeader, framesSize, writeFrames } from '../../../src/core/disk-format/index.ts';
import { encodeInstallSnapshot, encodeMessage } from '../../../src/core/peers/protocol/index.ts';
import { encodeConfiguration, type RaftEntry, type RaftServer } from '../../../src/core/raft/index.ts';
import {
  decodeResponse,
  EXTENSION_ID,
  feature,
  FrameParser,
  MessageTooLargeError,
  protocolVersion,
  requestType,
  responseType,
  RowsReader,
} from '../../../src/protocol/wire/index.ts';
import { encoded, message, parameters, requests, words, type Bound } from '../client/connection.ts';
import { NODE_ID } from '../cluster/node.ts';
import { turns } from '../wait.ts';

/** The databases that sessions use before mutation. */
const FUZZED: readonly string[] = ['fuzz-0', 'fuzz-1', 'fuzz-2'];

const SQL = [
  'CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, a, b); CREATE INDEX IF NOT EXISTS i ON t (a)',
  'INSERT INTO t (a, b) VALUES (?, ?)',
  'INSERT INTO t (a, b) VALUES (?, ?) RETURNING id, a, b',
  'INSERT INTO t (a) SELECT randomblob(500) FROM t LIMIT 20',
  'SELECT * FROM t',
  'SELECT * FROM t, t AS other LIMIT 2000',
  'SELECT zeroblob(100000), ? FROM t',
  'UPDATE t SET a = ? WHERE id % 7 = 3',
  'DELETE FROM t WHERE id % 3 = 1',
  'DELETE FROM t',
  'BEGIN',
  'BEGIN IMMEDIATE; INSERT INTO t (a) VALUES (1)',
  'SAVEPOINT s; DELETE FROM t; ROLLBACK TO s',
  'COMMIT',
  'ROLLBACK',
  'CREATE TEMP TABLE IF NOT EXISTS own (a); INSERT INTO own VALUES (?)',
  'SELECT * FROM own',
  'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT i, hex(zeroblob(300)) FROM n',
  'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT max(i) FROM n',
  'SELECT group_concat(a) FROM t GROUP BY b ORDER BY 1 DESC',
  'DROP TABLE IF EXISTS t',
  'ALTER TABLE t ADD COLUMN c',
  'CREATE VIRTUAL TABLE IF NOT EXISTS f USING fts5(a); INSERT INTO f VALUES (?)',
  'PRAGMA integrity_check',
  'PRAGMA delete_database',
  'VACUUM',
  'ANALYZE',
  'SELECT ?, ?, ?',
  '',
  '-- nothing',
  'this is not SQL',
] as const;

const VALUES: readonly Bound[] = [
  ...[null, 0, -1, 1.5, true, 2n ** 63n - 1n, '', 'text', 'x'.repeat(3000)],
  ...[new Uint8Array(0), new Uint8Array(5000)],
];

/** The id of a fake peer. It differs from those of the members that other sessions may have added. */
export const STRANGER = 77n;

/** Lengths, counts and ids at which decoders have been known to fail. */
const EDGES = [
  0n,
  1n,
  2n,
  7n,
  8n,
  255n,
  256n,
  0x7fffn,
  0xffffn,
  2n ** 31n - 1n,
  2n ** 31n,
  2n ** 32n - 1n,
  2n ** 63n,
  2n ** 64n - 1n,
] as const;
const ODD_WORDS = [0, 1, 2, 3, 1000, 2 ** 17, 2 ** 25, 2 ** 25 + 1, 2 ** 29, 2 ** 32 - 1] as const;

/** One valid request. */
function request(random: SeededRandom): Buffer {
  const sql = random.pick(SQL);
  const values = Array.from({ length: sql.split('?').length - 1 }, () => random.pick(VALUES));
  const id = random.below(4);
  switch (random.below(24)) {
    case 0:
      return encoded(requests.leader);
    case 1:
      return encoded(requests.client(7n, 3));
    case 2:
      return encoded(requests.open(random.pick(FUZZED)));
    case 3:
    case 4:
      return encoded(requests.prepare(sql, random.below(2)));
    case 5:
    case 6:
      return encoded(requests.exec(id, ...values));
    case 7:
    case 8:
      return encoded(requests.query(id, ...values));
    case 9:
      return encoded(requests.finalize(id));
    case 10:
      return encoded(requests.interrupt);
    case 11:
      return encoded({ kind: 'dump', name: encodeUtf8(random.pick(FUZZED)) });
    case 12:
      return encoded({ kind: 'cluster', format: random.below(3) });
    case 13:
      return encoded({ kind: 'describe', format: random.below(2) }, { kind: 'weight', weight: BigInt(id) });
    case 14:
      return encoded(
        random.pick([
          { kind: 'assign', id: 9n, role: id } as const,
          { kind: 'remove', id: 9n } as const,
          { kind: 'transfer', id: 9n } as const,
          requests.connect({ id: 9n, address: 'x:1' }),
        ]),
      );
    case 15: {
      const many = Array.from({ length: 300 }, () => VALUES[random.below(6)]!);
      const text = `SELECT ${many.map(() => '?').join()}`;
      return encoded({ kind: 'querySql', database: 0, sql: encodeUtf8(text), parameters: parameters(many, 1) });
    }
    case 16: {
      const bytes = Buffer.alloc(8 * random.below(100));
      random.fill(bytes);
      return message(random.below(256), bytes, { schema: random.below(3), words: random.pick(ODD_WORDS) });
    }
    case 17:
    case 18:
    case 19:
      return encoded(requests.execSql(sql, ...values));
    default:
      return encoded(requests.querySql(sql, ...values));
  }
}

/** A request of a transaction in the client's thread. Its fields are often valid, but its digests and pages are made up. */
function grantRequest(random: SeededRandom): Buffer {
  const word = (usual: number): number => (random.chance(0.9) ? usual : Number(random.pick(EDGES) % 2n ** 53n));
  const counters = { lastInsertId: BigInt(word(1)), changes: word(1), totalChanges: word(1) };
  const sql = random.pick(random.chance(0.7) ? SQL.filter(text => /^(?:INSERT|UPDATE|DELETE|SAVE)/.test(text)) : SQL);
  switch (random.below(8)) {
    case 0:
    case 1: {
      const grant = { member: NODE_ID, writer: BigInt(random.below(3)), sequence: word(1), runtime: SQL_RUNTIME };
      return encoded(requests.execSql(random.pick(['COMMIT', 'ROLLBACK'])), { kind: 'grant', ...grant });
    }
    case 2:
      return encoded({ kind: 'hold', waitsForCommit: word(random.below(2)) });
    case 3: {
      const pages = Buffer.concat(Array.from({ length: random.below(3) }, () => [words(word(2)), PAGE]).flat());
      const size = word(pages.length === 0 ? 0 : 3);
      return encoded({ kind: 'changes', database: word(0), size, base: word(0), pages, ...counters });
    }
    case 4: {
      const samples = Array.from({ length: 9 * random.below(3) }, () => word(0));
      const json = JSON.stringify({ placements: { local: word(1) }, texts: [sql], samples });
      return encoded({ kind: 'grantReport', json });
    }
    default: {
      const values = Array.from({ length: sql.split('?').length - 1 }, () => random.pick(VALUES));
      return encoded({
        ...{ kind: 'replay', isQuery: word(random.below(2)), wallMs: word(0), seed: new Uint8Array(44), ...counters },
        ...{ resultDigest: String(word(1)), changesDigest: '', sql: encodeUtf8(sql), parameters: parameters(values) },
      });
    }
  }
}

const PAGE = new Uint8Array(4096);

/** Commands that no leader writes: arbitrary pages, a wrong size, and unknown names and formats. */
function command(random: SeededRandom): Uint8Array {
  const name = random.pick([encodeUtf8(random.pick(FUZZED)), new Uint8Array(600).fill(110), new Uint8Array(0)]);
  const data = new Uint8Array(framesSize(name, 1));
  const pageData = new Uint8Array(4096).fill(random.below(256));
  const number = random.pick([1, 2, 70_000, 2 ** 32 - 2]);
  writeFrames(data, 0, name, { count: 1, pageNumber: () => number, pageData: () => pageData });
  if (random.chance(0.3)) data[random.below(40)] = random.below(256);
  return data;
}

/** A message from a peer that is not a member, with a term close to `near`. Snapshots and configuration changes list `servers`. */
export function peerMessage(random: SeededRandom, near = 1, servers: readonly RaftServer[] = []): Buffer {
  const number = (): number => (random.chance(0.5) ? near + random.below(3) : Number(random.pick(EDGES) % 2n ** 53n));
  const [term, previousIndex, lastIndex, lastTerm] = [number(), number(), number(), number()];
  const self: RaftServer = { id: STRANGER, address: 'x:1', role: random.pick(['voter', 'spare'] as const) };
  const configuration = { servers: random.chance(0.5) ? [...servers, self] : [self] };
  const entry = (): RaftEntry => {
    const type = random.pick(['command', 'barrier', 'change'] as const);
    const noise = new Uint8Array(8 * random.below(50));
    const data = type === 'command' ? command(random) : type === 'change' ? encodeConfiguration(configuration) : noise;
    return { term: random.chance(0.8) ? term : number(), type, data: random.chance(0.8) ? data : noise };
  };
  const candidate = STRANGER;
  switch (random.below(8)) {
    case 0:
      return peers({ kind: 'requestVote', term, candidate, lastIndex, lastTerm, disruptLeader: true, preVote: false });
    case 1:
      return peers({ kind: 'requestVoteResult', term, granted: true, preVote: undefined });
    case 2:
    case 3: {
      const entries = Array.from({ length: random.below(4) }, entry);
      return peers({ kind: 'appendEntries', term, previousIndex, previousTerm: near, commitIndex: lastIndex, entries });
    }
    case 4:
      return peers({ kind: 'appendEntriesResult', term, rejected: previousIndex, lastIndex, features: undefined });
    case 5:
      return peers({ kind: 'timeoutNow', term, lastIndex, lastTerm });
    case 6: {
      const places = { term, lastIndex: lastIndex || 1, lastTerm, configurationIndex: previousIndex, configuration };
      const data = random.chance(0.7) ? encodeSnapshotHeader(0) : new Uint8Array(8 * random.below(50));
      const size = random.chance(0.8) ? data.length : number();
      return Buffer.concat([encodeInstallSnapshot({ kind: 'installSnapshot', ...places }, size), data]);
    }
    default:
      return Buffer.concat([words(random.below(9), random.pick(EDGES)), new Uint8Array(8 * random.below(50))]);
  }
}

function peers(message: Parameters<typeof encodeMessage>[0]): Buffer {
  return Buffer.concat(encodeMessage(message));
}

function session(random: SeededRandom, isMember: boolean): Buffer[] {
  const database = random.pick(FUZZED);
  const count = random.chance(0.05) ? 500 : 1 + random.below(20);
  const messages = [
    words(random.chance(0.1) ? protocolVersion.legacy : protocolVersion.current),
    ...(isMember ? [encoded(requests.client(EXTENSION_ID, feature.transactions + feature.readEvidence))] : []),
    encoded(requests.open(database)),
    encoded(requests.execSql(SQL[0])),
    ...Array.from({ length: count }, () => (isMember && random.chance(0.8) ? grantRequest(random) : request(random))),
  ];
  if (random.chance(0.1)) {
    messages.push(encoded(requests.connect({ id: STRANGER, address: 'x:1' })));
    for (let left = random.below(20); left > 0; left--) messages.push(peerMessage(random));
  }
  return messages;
}

type Bend = (stream: Buffer, random: SeededRandom) => Buffer;

/** A word-aligned offset. */
function wordAt(stream: Buffer, random: SeededRandom): number {
  return 8 * random.below(Math.max(1, stream.length >> 3));
}

const BENDS: readonly Bend[] = [
  (stream, random) => {
    for (let flips = 1 + random.below(20); flips > 0; flips--) {
      stream[random.below(stream.length)]! ^= 1 << random.below(8);
    }
    return stream;
  },
  (stream, random) => stream.subarray(0, random.below(stream.length)),
  (stream, random) => {
    const [from, to] = [random.below(stream.length), random.below(stream.length)];
    return Buffer.concat([stream.subarray(0, from), stream.subarray(to)]);
  },
  (stream, random) => {
    const at = wordAt(stream, random);
    if (at + 8 <= stream.length) stream.writeBigUInt64LE(random.pick(EDGES), at);
    return stream;
  },
  (stream, random) => {
    const at = wordAt(stream, random);
    if (at + 4 <= stream.length) stream.writeUInt32LE(random.pick(ODD_WORDS), at);
    return stream;
  },
  (stream, random) => {
    const bytes = Buffer.alloc(1 + random.below(200));
    random.fill(bytes);
    const at = random.below(stream.length);
    return Buffer.concat([stream.subarray(0, at), bytes, stream.subarray(at)]);
  },
];

/** All that one client sends. */
function stream(random: SeededRandom, isMember: boolean): Buffer {
  if (random.chance(0.05)) {
    const noise = Buffer.alloc(random.below(5000));
    random.fill(noise);
    return random.chance(0.5) ? noise : Buffer.concat([words(1), noise]);
  }
  const messages = session(random, isMember);
  for (let moves = random.chance(0.5) ? random.below(5) : 0; moves > 0; moves--) {
    const from = random.below(messages.length);
    const moved = random.chance(0.5) ? messages[from]! : messages.splice(from, 1)[0]!;
    messages.splice(random.below(messages.length + 1), 0, moved);
  }
  // A header with a wrong type, schema or size.
  for (let lies = random.chance(0.3) ? 1 + random.below(3) : 0; lies > 0; lies--) {
    const header = messages[1 + random.below(messages.length - 1)];
    if (header === undefined || header.length < 16) continue;
    if (random.chance(0.5)) header[4] = random.below(24);
    if (random.chance(0.2)) header[5] = random.below(3);
    if (random.chance(0.2)) header.writeUInt32LE(random.pick(ODD_WORDS), 0);
  }
  let bytes: Buffer = Buffer.concat(messages);
  for (let bends = random.chance(0.6) ? 1 + random.below(3) : 0; bends > 0 && bytes.length > 0; bends--) {
    bytes = random.pick(BENDS)(bytes, random);
  }
  return bytes;
}

/** Whether a client's bytes contain the request that switches the connection to HTTP (wire spec section 3.19). */
function requestsHttp(bytes: Uint8Array): boolean {
  const parser = new FrameParser(Infinity);
  parser.push(bytes);
  parser.takeHandshake();
  for (let frame = parser.next(); frame !== undefined; frame = parser.next()) {
    if (frame.type === requestType.http) return true;
  }
  return false;
}

/** Checks that the responses are valid protocol messages, whatever was sent, until a requested switch to HTTP. */
class AnswerCheck {
  readonly #parser = new FrameParser(2 ** 31);
  readonly #legacy: boolean;
  readonly #allowsHttp: boolean;
  #isHttp = false;

  constructor(legacy: boolean, allowsHttp: boolean) {
    this.#legacy = legacy;
    this.#allowsHttp = allowsHttp;
  }

  take(bytes: Uint8Array): void {
    if (this.#isHttp) return;
    this.#parser.push(bytes);
    try {
      this.#checkMessages();
    } catch (error) {
      // Read as a message header, an HTTP status line announces a body of 10 GiB.
      if (!this.#allowsHttp || !(error instanceof MessageTooLargeError)) throw error;
      this.#isHttp = Buffer.from(this.#parser.takeRemaining()).toString('latin1').startsWith('HTTP/1.1');
      if (!this.#isHttp) throw error;
    }
  }

  #checkMessages(): void {
    for (let frame = this.#parser.next(); frame !== undefined; frame = this.#parser.next()) {
      const { type, schema, body } = frame;
      if (body.length === 0) throw new Error(`an answer of type ${type} without a body`);
      if (type === responseType.rows) {
        const reader = new RowsReader(body);
        while (reader.row() !== undefined);
        // SERVERS has two forms, and the request is not known here.
      } else if (type !== responseType.servers) {
        decodeResponse(type, schema, body, this.#legacy ? 'legacyServer' : undefined);
      }
    }
  }
}

/** The maximum number of turns that a late reader waits after it has sent everything. */
const LATE_TURNS = 100;
/** The maximum number of turns that a client stays connected, because its response may never come. */
const STAY_TURNS = 300;

export interface Attack {
  readonly sent: number;
  readonly received: number;
}

/** Runs one hostile client from connect to disconnect. A member also asks for lock grants. Throws if a response is invalid. */
export async function attack(address: string, random: SeededRandom, isMember = false): Promise<Attack> {
  const bytes = stream(random, isMember);
  const legacy = bytes.length >= 8 && bytes.readBigUInt64LE() === protocolVersion.legacy;
  const [host, port] = address.split(':');
  const pieces = random.chance(0.5) ? 1 : 1 + random.below(30);
  const reads = random.pick(['always', 'always', 'always', 'always', 'late', 'never'] as const);
  const end = random.pick(['half', 'half', 'reset', 'destroy', 'stay'] as const);
  const check = new AnswerCheck(legacy, requestsHttp(bytes));
  let wrong: unknown;
  let received = 0;
  let over = false;
  const socket = net.connect({ host, port: Number(port), noDelay: true, allowHalfOpen: true });
  const closed = new Promise<void>(resolve => {
    socket.on('close', () => {
      over = true;
      resolve();
    });
  });
  socket.on('error', () => {}); // the server may close at any time
  socket.on('end', () => socket.destroy());
  if (reads !== 'never') {
    socket.on('data', (part: Buffer) => {
      received += part.length;
      try {
        check.take(part);
      } catch (error) {
        wrong ??= error;
        socket.destroy();
      }
    });
    if (reads === 'late') socket.pause();
  }
  await new Promise(resolve => socket.once('connect', resolve).once('close', resolve));
  for (let piece = 0; piece < pieces && !over; piece++) {
    const from = Math.floor((bytes.length * piece) / pieces);
    socket.write(bytes.subarray(from, Math.floor((bytes.length * (piece + 1)) / pieces)));
    await turns(1);
  }
  if (end === 'half') socket.end();
  if (reads === 'late') {
    await turns(random.below(LATE_TURNS));
    socket.resume();
  }
  if (end !== 'reset') for (let turn = 0; turn < STAY_TURNS && !over; turn++) await turns(1);
  if (end === 'reset') socket.resetAndDestroy();
  else socket.destroy();
  await closed;
  if (wrong !== undefined) throw wrong;
  return { sent: bytes.length, received };
}
