/** Generates the cases: a declared type, a column mapping of an ORM, and a value that is stored beforehand or inserted. */

import { MIB } from '../../../src/base/lib/bytes.ts';
import type { SeededRandom } from '../../../src/base/lib/random.ts';

export type Orm = 'Drizzle' | 'Kysely' | 'Prisma';

export interface Case {
  readonly type: string;
  readonly mapping: string;
  /** The client's option. */
  readonly integers: 'number' | 'bigint';
  /** Whether the value has 9 MiB. */
  readonly isLarge?: boolean;
  /** The row is either stored with SQL, or inserted through the ORM. */
  readonly source: { readonly literal: string } | { readonly input: unknown };
}

/** Each declared type, with the mappings that `drizzle-kit pull` and `prisma db pull` generate for it, or that people write. */
const DECLARED_TYPES: Readonly<Record<string, readonly string[]>> = {
  '': ['numeric', 'custom', 'Bytes'],
  BOOLEAN: ['numeric', 'integer', 'boolean', 'Boolean', 'Int'],
  boolean: ['numeric', 'Boolean'],
  BOOL: ['numeric', 'Boolean'],
  DATE: ['numeric', 'DateTime'],
  DATETIME: ['numeric', 'text', 'timestamp', 'DateTime'],
  'DATETIME(6)': ['numeric', 'DateTime'],
  TIMESTAMP: ['numeric', 'timestampMs', 'DateTime'],
  TIME: ['numeric', 'DateTime'],
  NUMERIC: ['numeric', 'numericNumber', 'numericBigint', 'Decimal'],
  DECIMAL: ['numeric', 'Decimal'],
  'DECIMAL(10,2)': ['numeric', 'Decimal'],
  'NUMERIC(20)': ['numeric', 'Decimal'],
  JSON: ['numeric', 'textJson', 'Json'],
  JSONB: ['numeric', 'Json'],
  INTEGER: ['integer', 'boolean', 'timestamp', 'custom', 'Int'],
  'TINYINT(1)': ['integer', 'Int', 'Boolean'],
  BIGINT: ['integer', 'BigInt'],
  REAL: ['real', 'Float'],
  FLOAT: ['real', 'Float'],
  TEXT: ['text', 'textJson', 'String'],
  'VARCHAR(10)': ['text', 'String'],
  BLOB: ['blob', 'blobJson', 'blobBigint', 'Bytes'],
};

const BEYOND_2_53 = 9_007_199_254_740_993n;
const MIN_INT64 = -(2n ** 63n);
const LARGE_BYTES = 9 * MIB;

const LITERALS: readonly string[] = [
  ...['NULL', '0', '1', '2', '-1', '1700000000', '1700000000123'],
  ...[Number.MAX_SAFE_INTEGER, BEYOND_2_53, MIN_INT64].map(String),
  ...['1.0', '1.5', '1e20'],
  ...["''", "'text'", "'true'", "'007'", "'é😀'", "'a' || char(0) || 'b'", "char(65279) || 'a'", `'{"a":1}'`],
  ...["'2026-05-05 12:00:00'", "'2026-05-05T12:00:00.123+00:00'", "'2026-05-05'", "'12:00:00'"],
  ...["x''", "x'00ff'", `CAST('{"a":1}' AS BLOB)`, "CAST('12' AS BLOB)"],
];

const INTEGERS = [0, 1, 2, -1, Number.MAX_SAFE_INTEGER];
const BIGINTS = [0n, 2n, BEYOND_2_53, MIN_INT64];
const REALS = [0, 2, 1.5, 1e20];
const TEXTS = ['', 'text', '007', 'é😀', 'a\0b', '2026-05-05 12:00:00'];
const BLOBS = [Buffer.alloc(0), Buffer.from([0, 255])];
const DATES = [new Date(0), new Date(-1500), new Date('2026-05-05T12:00:00.123Z')];
const JSON_VALUES = [{ a: 'é😀' }, [], '', '1', 1, 1.5, true];
const DECIMALS = ['0', '2', '1.50', String(BEYOND_2_53)];
const ANY = [...INTEGERS, ...BIGINTS, ...REALS, ...TEXTS, ...BLOBS, ...DATES, true, false];

/** The mappings of each ORM, with the values that an application inserts through them. Kysely maps no values. */
export const MAPPINGS: Readonly<Record<Orm, Readonly<Record<string, readonly unknown[]>>>> = {
  Drizzle: {
    integer: INTEGERS,
    boolean: [true, false],
    timestamp: DATES,
    timestampMs: DATES,
    real: REALS,
    text: TEXTS,
    textJson: JSON_VALUES,
    blob: BLOBS,
    blobJson: JSON_VALUES,
    blobBigint: BIGINTS,
    numeric: DECIMALS,
    numericNumber: REALS,
    numericBigint: BIGINTS,
    custom: ANY,
  },
  Kysely: { none: ANY },
  Prisma: {
    Boolean: [true, false],
    Int: [0, 1, 2, -1, 2 ** 31 - 1],
    BigInt: BIGINTS,
    Float: REALS,
    Decimal: DECIMALS,
    String: TEXTS,
    Bytes: BLOBS,
    DateTime: DATES,
    Json: JSON_VALUES,
  },
};

const largeText = (): string => 'x'.repeat(LARGE_BYTES);
const largeBlob = (): Buffer => Buffer.alloc(LARGE_BYTES, 0xfe);

const LARGE_INPUTS: Readonly<Record<Orm, readonly (readonly [type: string, mapping: string, () => unknown])[]>> = {
  Drizzle: [
    ['BLOB', 'blob', largeBlob],
    ['TEXT', 'text', largeText],
    ['JSON', 'textJson', () => ({ a: largeText() })],
  ],
  Kysely: [
    ['BLOB', 'none', largeBlob],
    ['TEXT', 'none', largeText],
  ],
  Prisma: [
    ['BLOB', 'Bytes', largeBlob],
    ['TEXT', 'String', largeText],
    ['JSONB', 'Json', () => ({ a: largeText() })],
  ],
};

/** The probability of each value, for the mappings in `DECLARED_TYPES` and for the others. */
const SHARES = { sample: { usual: 0.2, other: 0.01 }, full: { usual: 1, other: 0.2 } } as const;

function randomLiteral(random: SeededRandom): string {
  const digits = `${random.pick(['', '-'])}${random.uint32()}`;
  return random.pick([digits, `${digits}${random.below(10 ** 8)}`, `${digits}.5`, `'${digits}'`, `'${digits} x'`]);
}

/** Returns the cases of each table. Every pair of a type and a mapping can get every value. */
export function generateTables(orm: Orm, random: SeededRandom, isSample: boolean): Case[][] {
  const shares = isSample ? SHARES.sample : SHARES.full;
  const caseOf = (type: string, mapping: string, source: Case['source']): Case => {
    return { type, mapping, source, integers: random.pick(['number', 'bigint']) };
  };
  const tables = Object.entries(DECLARED_TYPES).flatMap(([type, usualMappings]) =>
    Object.entries(MAPPINGS[orm]).map(([mapping, inputs]) => {
      const isUsual = orm === 'Kysely' || usualMappings.includes(mapping);
      const literals = [...LITERALS, randomLiteral(random)];
      const sources = [...literals.map(literal => ({ literal })), ...inputs.map(input => ({ input }))];
      const chosen = sources.filter(() => random.chance(isUsual ? shares.usual : shares.other));
      return chosen.map(source => caseOf(type, mapping, source));
    }),
  );
  const large = isSample ? [random.pick(LARGE_INPUTS[orm])] : LARGE_INPUTS[orm];
  return [
    ...tables.filter(cases => cases.length > 0),
    ...large.map(([type, mapping, create]) => [{ ...caseOf(type, mapping, { input: create() }), isLarge: true }]),
  ];
}
