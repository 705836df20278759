/** `.import` of generated tables, saved in many styles or written by the shell. The generator's values are the reference. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { after, test } from 'node:test';
import { SeededRandom } from '../../src/base/lib/random.ts';
import { connect } from '../../src/client/index.ts';
import { CommandLine } from '../support/cli/command-line.ts';
import { serve } from '../support/cluster/serve.ts';
import { seeds } from '../support/seeds.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const FILES_PER_SEED = 50;
const commandLine = new CommandLine({ after });
const file = path.join(temporaryDirectory({ after }), 'table.csv');
const node = serve({ after }, { directory: temporaryDirectory({ after }) });
node.catch(() => {});

const PIECES = ['a', 'Zoë', '東', ' ', ',', ';', '\t', '|', '"', '\n', '\r\n', 'NULL', '\\N', "x'00'", '1,5', 'c0'];
const some = <T>(count: number, make: (i: number) => T): T[] => Array.from({ length: count }, (_, i) => make(i));
const anyText = (random: SeededRandom): string => some(random.below(4), () => random.pick(PIECES)).join('');
const sqlText = (text: string): string => `'${text.replaceAll("'", "''")}'`;

interface Style {
  readonly locale: string;
  readonly dateOrder: string;
  readonly date: (year: number, month: number, day: number) => string;
}

const pad = (n: number): string => String(n).padStart(2, '0');
const STYLES: readonly Style[] = [
  { locale: 'en-US', dateOrder: 'mdy', date: (y, m, d) => `${m}/${d}/${y}` },
  { locale: 'en-GB', dateOrder: 'dmy', date: (y, m, d) => `${pad(d)}/${pad(m)}/${y}` },
  { locale: 'de-DE', dateOrder: 'dmy', date: (y, m, d) => `${pad(d)}.${pad(m)}.${y}` },
  { locale: 'fr-FR', dateOrder: 'dmy', date: (y, m, d) => `${y}-${pad(m)}-${pad(d)}` },
  { locale: 'de-CH', dateOrder: 'dmy', date: (y, m, d) => `${y}/${m}/${d}` },
];

/** For each declared type, a value as SQL and as a spreadsheet shows it. */
const CELLS: Record<string, (random: SeededRandom, style: Style) => [sql: string, shown: string]> = {
  TEXT(random) {
    const text = anyText(random);
    return [sqlText(text), text];
  },
  INTEGER(random, { locale }) {
    const value = random.below(10 ** (1 + random.below(8))) - 5;
    return [String(value), value.toLocaleString(locale, { useGrouping: random.chance(0.3) })];
  },
  'DECIMAL(9,2)'(random, { locale }) {
    const value = (random.below(1_000_000) - 1000) / 100;
    return [String(value), value.toLocaleString(locale, { minimumFractionDigits: 2 })];
  },
  BOOLEAN: random =>
    random.pick<[string, string]>([
      ['1', 'TRUE'],
      ['0', 'FALSE'],
      ['1', '1'],
      ['0', 'false'],
    ]),
  DATE(random, { date }) {
    const [year, month, day] = [1990 + random.below(40), 1 + random.below(12), 1 + random.below(28)];
    return [`'${year}-${pad(month)}-${pad(day)}'`, date(year, month, day)];
  },
};

function save(random: SeededRandom, table: readonly (readonly string[])[]): Uint8Array {
  const [separator, lineEnd] = [random.pick([',', ';', '\t']), random.pick(['\n', '\r\n', '\r'])];
  const [quotesAll, padding, trailing] = [
    random.chance(0.3),
    random.pick(['', '', ' ']),
    random.pick(['', '', separator]),
  ];
  const needsQuotes = (field: string): boolean =>
    quotesAll || field.includes(separator) || /["\r\n]|^\s|\s$|^(NULL|\\N)$/.test(field);
  const quoted = (field: string): string => (needsQuotes(field) ? `"${field.replaceAll('"', '""')}"` : field);
  const lines = table.map(row => row.map(quoted).join(separator + padding) + trailing);
  const empty = separator.repeat(table[0]!.length - 1);
  if (random.chance(0.3)) lines.splice(1 + random.below(lines.length), 0, random.pick(['', empty]));
  if (random.chance(0.3)) lines.unshift(random.pick(['Report', `Report${empty}`, `From:${separator}1 May`]), '');
  if (random.chance(0.1)) lines.unshift(`sep=${separator}`);
  const text = lines.join(lineEnd) + random.pick(['', lineEnd, lineEnd + lineEnd]);
  return random.pick([Buffer.from(text), Buffer.from(`\uFEFF${text}`), Buffer.from(`\uFEFF${text}`, 'utf16le')]);
}

/** Runs `work` for each generated table `t`, whose rows must then equal those of `expected`. */
function forEachTable(
  name: string,
  generate: (random: SeededRandom) => { types: string[]; rows: string[][]; load: (run: Run) => Promise<void> },
): void {
  for (const seed of seeds(4)) {
    test(`${name}, seed ${seed}`, async () => {
      const [{ address }, random, database] = [await node, new SeededRandom(seed), `${name} ${seed}`];
      await using db = await connect({ servers: [address], database });
      for (let i = 0; i < FILES_PER_SEED; i++) {
        const { types, rows, load } = generate(random);
        const columns = types.map((type, n) => `c${n} ${type}`).join();
        await db.exec(`DROP TABLE IF EXISTS t; DROP TABLE IF EXISTS expected; CREATE TABLE t (${columns});
          CREATE TABLE expected (${columns}); INSERT INTO expected VALUES ${rows.map(row => `(${row.join()})`).join()}`);
        await load(input => commandLine.run(['sql', '-s', address, database], { input }));
        const values = types.map((_, n) => `quote(c${n}) AS c${n}`).join();
        const rowsOf = (table: string): Promise<unknown> => db.query(`SELECT ${values} FROM ${table} ORDER BY rowid`);
        assert.deepEqual(await rowsOf('t'), await rowsOf('expected'), `file ${i}`);
      }
    });
  }
}

type Run = (input: string) => ReturnType<CommandLine['run']>;

forEachTable('a saved file gives the rows of its table, with only the options that errors name', random => {
  const style = random.pick(STYLES);
  const types = ['INTEGER', ...some(1 + random.below(4), () => random.pick(Object.keys(CELLS)))];
  const cell = (type: string, n: number): string[] =>
    n > 0 && type !== 'TEXT' && random.chance(0.15) ? ['NULL', ''] : CELLS[type]!(random, style);
  const cells = some(1 + random.below(8), () => types.map(cell));
  const table = [
    types.map((_, n) => random.pick([`c${n}`, `C${n}`])),
    ...cells.map(row => row.map(([, shown]) => shown!)),
  ];
  const options = [`--decimal ${(0.5).toLocaleString(style.locale)[1]}`, `--date-order ${style.dateOrder}`];
  const load = async (run: Run): Promise<void> => {
    writeFileSync(file, save(random, random.chance(0.3) ? table.map(row => row.toReversed()) : table));
    for (let given = ''; ;) {
      const { code, stderr } = await run(`.import --header ${given} ${file} t\n`);
      if (code === 0) return;
      assert.match(stderr, /line \d+, column "c\d": .*; nothing was imported/);
      given += ` ${options.find(option => stderr.includes(option) && !given.includes(option)) ?? assert.fail(stderr)}`;
    }
  };
  return { types, rows: cells.map(row => row.map(([sql]) => sql!)), load };
});

const STORED: Record<string, (random: SeededRandom) => string> = {
  TEXT: random => sqlText(anyText(random)),
  INTEGER: random => random.pick(['0', '-9223372036854775808', '9007199254740993', String(random.below(5000))]),
  REAL: random =>
    random.pick(['9e999', '-9e999', '1.125', '5.0', '1e18', `${random.float()}e${random.below(600) - 300}`]),
  BLOB: random => random.pick(["x''", `x'00${pad(random.below(99))}'`, sqlText(anyText(random))]),
  DATETIME: random => random.pick(["'2025-03-04'", "'2025-03-04T05:06:07.890Z'", '1741064767000', '2460738.125']),
};

forEachTable("the shell's CSV imports unchanged with --null ''", random => {
  const types = some(1 + random.below(4), () => random.pick(Object.keys(STORED)));
  const rows = some(1 + random.below(8), () =>
    types.map(type => (random.chance(0.3) ? 'NULL' : STORED[type]!(random))),
  );
  const load = async (run: Run): Promise<void> => {
    // One column name does not show the separator.
    const separator = types.length === 1 ? ',' : random.pick([',', ';', '"\\t"']);
    const write = `.mode csv\n.separator ${separator}\n.once ${file}\nSELECT * FROM expected;\n`;
    assert.equal((await run(write)).stderr, '');
    assert.equal((await run(`.import --header --null '' ${file} t\n`)).stderr, '');
  };
  return { types, rows, load };
});
