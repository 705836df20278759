/**
 * Generates a random program. Each seed enables only some features (swarm testing). Otherwise most connections would soon be
 * bound to the main thread.
 */

import { SeededRandom } from '../../../../src/base/lib/random.ts';
import {
  attachments,
  basics,
  BULK_LOAD,
  DETACH,
  DROP_TEMPORARY,
  FIRST_WRITE,
  OPTIONAL_FEATURES,
  REANALYZE,
  statistics,
  TABLES,
  temporaryObjects,
  vacuum,
  type Feature,
} from './features.ts';
import { PORTABLE_SETTINGS, STORED_SETTINGS } from './pragmas.ts';
import { control, read, type Delay, type Program, type Request, type Statement } from './program.ts';

const TRANSACTIONS = 7;
const STRENGTHS: readonly Delay['strength'][][] = [
  ['long'],
  ['moderate', 'starved'],
  ['moderate', 'long'],
  ['moderate'],
  ['long'],
];
const OPENINGS = ['BEGIN', 'BEGIN IMMEDIATE', 'BEGIN IMMEDIATE', 'BEGIN CONCURRENT', 'SAVEPOINT outermost'];

const query = (statement: Statement): Request => ({ statements: [statement], mode: 'query' });
const hasRows = ({ sql, kind }: Statement): boolean => kind === 'read' || /^PRAGMA [^=]*$|RETURNING/.test(sql);
const fromOtherClient = (request: Request): Request => ({ ...request, isOtherClient: true });

/** Ends a transaction that an error has aborted or left open. */
const CLEAN_UP: Request = { statements: [control('ROLLBACK')], mode: 'exec' };

const FINAL_CHECKS: Program = [
  ...PORTABLE_SETTINGS.map(name => query(control(`PRAGMA ${name}`))),
  query(read('SELECT name, sql FROM sqlite_temp_schema')),
  ...[...TABLES, 'sqlite_sequence', 'sqlite_schema'].map(name => fromOtherClient(query(read(`SELECT * FROM ${name}`)))),
  // ANALYZE visits the tables in an order that depends on when the connection loaded the schema.
  fromOtherClient(query(read('SELECT * FROM sqlite_stat1 ORDER BY tbl, idx'))),
  ...[...STORED_SETTINGS, 'integrity_check'].map(name => fromOtherClient(query(control(`PRAGMA ${name}`)))),
];

export class ProgramGenerator {
  readonly #random: SeededRandom;
  readonly #pragmaNames: readonly string[];
  readonly #features: readonly Feature[];
  readonly #strengths: readonly Delay['strength'][];
  readonly #delayChance: number;
  readonly #interruptChance: number;
  readonly #bulkLoadChance: number;
  /** How often each SQL text has occurred since the last transaction ended. */
  readonly #occurrences = new Map<string, number>();

  constructor(seed: number, pragmaNames: readonly string[]) {
    const random = new SeededRandom(seed);
    this.#random = random;
    this.#pragmaNames = pragmaNames;
    this.#strengths = STRENGTHS[seed % STRENGTHS.length]!;
    this.#delayChance = random.pick([0.25, 0.4, 0.7]);
    this.#interruptChance = random.pick([0, 0, 0.7]);
    this.#bulkLoadChance = random.chance(0.15) ? 0.3 : 0;
    // Consecutive seeds take turns to emphasize each feature.
    const focus = OPTIONAL_FEATURES[seed % OPTIONAL_FEATURES.length]!;
    const others = OPTIONAL_FEATURES.filter(() => random.chance(0.15));
    // A temporary object moves a transaction back, which is where starvation and large records matter most.
    const movesBack = (this.#strengths.includes('starved') || this.#bulkLoadChance > 0) && random.chance(0.5);
    this.#features = [focus, focus, focus, focus, ...others, ...(movesBack ? [temporaryObjects] : [])];
  }

  generate(): Program {
    const random = this.#random;
    const program: Request[] = [];
    if (random.chance(0.2)) program.push(this.#request([control('PRAGMA foreign_keys = ON')]));
    for (let count = 0; count < TRANSACTIONS; count++) {
      program.push(...this.#otherClient());
      if (random.chance(0.7)) program.push(...this.#requests(this.#statements(2, this.#features)));
      program.push(...this.#transaction(), CLEAN_UP);
      if (random.chance(0.6)) program.push(...this.#unbind());
      this.#occurrences.clear();
    }
    return [...program, ...FINAL_CHECKS];
  }

  /** Frees the connection from the main thread. */
  #unbind(): Request[] {
    return this.#requests([
      ...(this.#features.includes(temporaryObjects) ? DROP_TEMPORARY : []),
      ...(this.#features.includes(attachments) ? [DETACH] : []),
    ]);
  }

  #otherClient(): Request[] {
    const statements = this.#features.includes(statistics) ? REANALYZE : this.#statements(this.#random.below(2), []);
    return this.#requests(statements).map(fromOtherClient);
  }

  #transaction(): Request[] {
    const random = this.#random;
    const opening = random.pick(OPENINGS);
    const commit = opening.startsWith('SAVEPOINT') ? 'RELEASE outermost' : 'COMMIT';
    // VACUUM fails inside a transaction, so most transactions omit it.
    const features = this.#features.filter(feature => feature !== vacuum || random.chance(0.3));
    const statements = [
      control(opening),
      ...(random.chance(0.4) ? [FIRST_WRITE] : []),
      ...this.#statements(random.below(3), features),
      ...(random.chance(this.#bulkLoadChance) ? BULK_LOAD : []),
      ...this.#statements(1 + random.below(4), features),
      control(random.chance(0.85) ? commit : 'ROLLBACK'),
    ];
    if (random.chance(0.85)) return this.#requests(statements);
    return [this.#request(random.chance(0.5) ? statements : statements.filter(statement => !hasRows(statement)))];
  }

  #statements(count: number, features: readonly Feature[]): Statement[] {
    const random = this.#random;
    return Array.from({ length: count }, () => {
      const feature = features.length === 0 || random.chance(0.35) ? basics : random.pick(features);
      return random.pick(feature({ random, pragmaNames: this.#pragmaNames, id: 1 + random.below(25) }));
    }).flat();
  }

  /** Sends most statements alone, and some together in a script. */
  #requests(statements: readonly Statement[]): Request[] {
    const remaining = [...statements];
    const requests: Request[] = [];
    while (remaining.length > 0) requests.push(this.#request(remaining.splice(0, this.#random.chance(0.1) ? 3 : 1)));
    return requests;
  }

  #request(statements: readonly Statement[]): Request {
    const random = this.#random;
    const mode = statements.length > 1 ? 'script' : this.#modeFor(statements[0]!);
    const isInterrupted = mode === 'query' && statements[0]!.kind === 'read' && random.chance(this.#interruptChance);
    // An HTTP script has no parameters.
    const allowsHttp = mode !== 'script' || statements.every(({ values }) => values === undefined);
    // Over the wire protocol, a row ends a script with an error, so most scripts with rows use HTTP.
    const httpChance = mode === 'script' && statements.some(hasRows) ? 0.8 : 0.2;
    return {
      statements: statements.map(statement => ({
        ...statement,
        sql: this.#distinct(statement.sql),
        delay: this.#delayFor(statement),
      })),
      mode,
      isHttp: allowsHttp && random.chance(httpChance),
      interruptAfterMs: isInterrupted ? random.pick([0, 0, 20, 200, 1000]) : undefined,
      starvesReplay: this.#strengths.includes('starved') && !isInterrupted && random.chance(0.5),
    };
  }

  /** Numbers the repetitions within a transaction, because a replay finds a statement's delay by its text. */
  #distinct(sql: string): string {
    const count = (this.#occurrences.get(sql) ?? 0) + 1;
    this.#occurrences.set(sql, count);
    return count === 1 ? sql : `${sql} /* ${count} */`;
  }

  #modeFor(statement: Statement): Request['mode'] {
    const random = this.#random;
    if (random.chance(0.03)) return 'prepare';
    return random.chance(hasRows(statement) ? 0.85 : 0.2) ? 'query' : random.pick(['exec', 'script'] as const);
  }

  #delayFor({ sql, rowsAboveMib }: Statement): Delay | undefined {
    const random = this.#random;
    const isUsuallySlow = rowsAboveMib !== undefined || sql === 'VACUUM';
    if (!random.chance(isUsuallySlow ? 0.8 : this.#delayChance)) return undefined;
    return {
      strength: random.pick(this.#strengths),
      afterRows: rowsAboveMib !== undefined && random.chance(0.7) ? rowsAboveMib : Number(random.chance(0.1)),
      afterTicks: random.chance(0.5) ? 0 : random.below(random.pick([5, 5, 30])),
      isSudden: random.chance(0.15),
    };
  }
}
