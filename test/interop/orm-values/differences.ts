/** The known differences between our adapters and libSQL. Each is a row of the table "Values" in docs/reference/orm-adapters.md. */

import type { Case, Orm } from './cases.ts';
import { THROWS, type Observation } from './observe.ts';

/** In this order, a difference comes before those that it causes. */
const STEPS = ['stored', 'inserted', 'read', 'storedAgain', 'saved'] as const;

interface Mismatch extends Case {
  readonly orm: Orm;
  /** Whether the step shows what is stored, rather than what the application gets. */
  readonly isStorage: boolean;
  readonly ours: string;
  readonly theirs: string;
  /** What our database holds at this step. */
  readonly stored: string;
}

interface Difference {
  /** The first cell of the row in the reference. */
  readonly subject: string;
  readonly explains: (mismatch: Mismatch) => boolean;
  /** Whether the later steps must still be the same. */
  readonly hasNoEffect?: boolean;
  /** Whether saving the value that was read may change it, where libSQL keeps it. */
  readonly mayChangeData?: boolean;
}

const contentOf = (description: string): string => description.slice(description.indexOf(' ') + 1);
const isInteger = (stored: string): boolean => stored.startsWith('integer ');

/** Returns the number in a stored text, or NaN. */
const numberInText = (stored: string): number => Number(/^text "(.+)"$/.exec(stored)?.[1]);

export const DIFFERENCES: readonly Difference[] = [
  {
    subject: 'An unmapped BLOB',
    explains: ({ orm, ours, theirs }) =>
      orm !== 'Prisma' &&
      ours.startsWith('Uint8Array ') &&
      /^(?:Array)?Buffer /.test(theirs) &&
      contentOf(ours) === contentOf(theirs),
    hasNoEffect: true,
  },
  {
    subject: 'An unmapped `Date` parameter',
    // Drizzle's insert is rejected, so nothing is stored.
    explains: ({ orm, mapping, source, ours }) =>
      ['none', 'custom'].includes(mapping) &&
      'input' in source &&
      source.input instanceof Date &&
      (orm === 'Drizzle' ? ours === '-' : /^text "\d{4}-\d\d-\d\d [\d:.]+"$/.test(ours)),
  },
  {
    subject: 'A whole `number` parameter',
    explains: ({ isStorage, ours, theirs }) =>
      isStorage &&
      (isInteger(ours) ? theirs === `real ${contentOf(ours)}` : theirs === ours.replace(/^(text "-?\d+)"$/, '$1.0"')),
    mayChangeData: true,
  },
  {
    subject: 'The REAL -2^63',
    explains: ({ isStorage, ours, theirs }) =>
      isStorage && ours === `integer ${-(2n ** 63n)}` && theirs === `real ${-(2 ** 63)}`,
  },
  {
    subject: 'A REAL in a TEXT column',
    explains: ({ isStorage, ours, theirs }) =>
      isStorage && Number(numberInText(ours).toPrecision(15)) === numberInText(theirs),
  },
  {
    subject: 'Text with a NUL',
    explains: ({ isStorage, stored, ours }) => !isStorage && stored.includes('\\u0000') && /\\u0000|610062/.test(ours),
  },
  {
    subject: 'A BOOLEAN column',
    explains: ({ orm, type, mapping, isStorage, stored, ours }) => {
      if (isStorage || type.toUpperCase() !== 'BOOLEAN' || !isInteger(stored)) return false;
      const isZeroOrOne = /^integer [01]$/.test(stored);
      if (orm === 'Kysely') return isZeroOrOne && ours === `boolean ${stored === 'integer 1'}`;
      if (isZeroOrOne) return false;
      if (mapping.toLowerCase() === 'boolean' || mapping === 'Json') return ours === 'boolean true';
      return orm === 'Prisma' && ours === THROWS;
    },
    mayChangeData: true,
  },
  {
    subject: 'An integer beyond 2^53 in Drizzle',
    explains: ({ mapping, stored, ours, theirs }) => {
      if (!isInteger(stored) || Number.isSafeInteger(Number(contentOf(stored)))) return false;
      if (mapping.startsWith('timestamp')) return ours === THROWS && theirs === 'Date null';
      if (theirs !== `number ${Number(contentOf(stored))}`) return false;
      if (mapping === 'numericNumber' || mapping === 'textJson') return ours === THROWS;
      return (mapping === 'integer' || mapping === 'real') && ours === `bigint ${contentOf(stored)}`;
    },
  },
  {
    subject: 'A mismatched Drizzle mapping',
    explains: ({ orm, mapping, isStorage, stored, ours, theirs }) => {
      if (orm !== 'Drizzle' || isStorage) return false;
      if (stored.startsWith('blob ')) {
        // Drizzle 1.0 converts the ArrayBuffer of libSQL instead of its content.
        const isGarbled = /^(?:number NaN|Date null|string "\[object ArrayBuffer\]"|throws)$/.test(theirs);
        const isRejected = mapping === 'numericBigint' ? ours === THROWS : ours === 'Date null';
        return !mapping.startsWith('blob') && (isGarbled || isRejected);
      }
      if (mapping.startsWith('blob')) return /^(?:integer|real) /.test(stored) && ours === THROWS;
      return mapping.startsWith('numeric') && stored.startsWith('real ') && theirs === THROWS;
    },
    mayChangeData: true,
  },
  {
    subject: 'A sized type in Prisma',
    explains: ({ orm, type, isStorage, stored }) =>
      orm === 'Prisma' &&
      !isStorage &&
      ((type === 'TINYINT(1)' && stored.startsWith('real ')) ||
        (type === 'DATETIME(6)' && /^(?:integer|real) /.test(stored))),
    mayChangeData: true,
  },
  {
    subject: 'An integer in Prisma',
    explains: ({ mapping, isStorage, stored, ours, theirs }) => {
      if (isStorage || !isInteger(stored)) return false;
      if (mapping === 'String') return ours === THROWS;
      if (mapping === 'Boolean') return ours === 'boolean false' && theirs === THROWS;
      return mapping === 'DateTime' && ours === `Date ${new Date(Number(contentOf(stored))).toJSON()}`;
    },
    mayChangeData: true,
  },
];

/** Returns the known differences that explain two observations of a case, or undefined if there is another difference. */
export function explain(orm: Orm, item: Case, ours: Observation, theirs: Observation): Difference[] | undefined {
  const found: Difference[] = [];
  for (const step of STEPS.filter(name => ours[name] !== theirs[name])) {
    const isStorage = step === 'stored' || step === 'storedAgain';
    const stored = step === 'storedAgain' || step === 'saved' ? ours.storedAgain : ours.stored;
    const mismatch = { ...item, orm, isStorage, stored, ours: ours[step], theirs: theirs[step] };
    const difference = DIFFERENCES.find(({ explains }) => explains(mismatch));
    if (difference === undefined) return undefined;
    found.push(difference);
    if (difference.hasNoEffect === true) continue;
    const onlyOursChanged = ours.stored !== ours.storedAgain && theirs.stored === theirs.storedAgain;
    return onlyOursChanged && difference.mayChangeData !== true ? undefined : found;
  }
  return found;
}
