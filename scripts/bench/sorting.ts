/** Measures ORDER BY with a locale collation, compared with PostgreSQL's ICU collations. */

import assert from 'node:assert/strict';
import { SeededRandom } from '../../src/base/lib/random.ts';
import { connect } from '../../src/client/index.ts';
import { startNode } from './cluster.ts';
import { interleave, type Benchmark } from './plan.ts';
import { postgresPool, postgresPrograms, startPostgres } from './postgres.ts';
import { newFolder } from './servers.ts';
import { medianCell, number, ratioCell } from './tables.ts';

const SYLLABLES: Readonly<Record<string, string>> = {
  de: 'an bach berg bä dorf er fel gro han kö ler lin mann mül ner ost rich sch sen ta ul ver weiß zim',
  sv: 'an berg björ dahl ek fors gren holm jo kvist lund lö ma ny ols per qui rå son strö tor vall ås öst',
  hu: 'ba csi dor er far gyu hor ist já kas ko lász ló mol nagy né or pa ré sza tó va vács zsi',
  ru: 'ан бо ва го да ев жу за ин ко ле ми но ов пе ро си тё ус фе хо че ский як',
  zh: '王 李 张 刘 陈 杨 黄 赵 吴 周 伟 芳 娜 敏 静 丽 强 磊 军 洋 勇 艳 杰 涛',
  hi: 'रा म कु मा र श र्मा सिं ह प्रि या अ मि त सु नी ल वि ज य दे व गु प्ता',
};

type Query = (sql: string) => Promise<unknown[]>;

function insertNames(locale: string, count: number): string {
  const random = new SeededRandom(1);
  const syllables = SYLLABLES[locale]!.split(' ');
  const word = (): string =>
    Array.from({ length: 2 + random.below(2) }, () => random.pick(syllables))
      .join('')
      .replace(/^./, first => first.toUpperCase());
  return `INSERT INTO ${locale} VALUES ${Array.from({ length: count }, () => `('${word()} ${word()}')`).join()}`;
}

async function startSystems(directory: string): Promise<(readonly [query: Query, collationSuffix: string])[]> {
  const { address } = await startNode(newFolder(directory, 'ours'), []);
  const db = await connect({ servers: [address], database: 'names' });
  const ours = [(sql: string) => db.query(sql), ''] as const;
  const programs = postgresPrograms();
  if (programs === undefined) return [ours];
  const server = await startPostgres(programs, newFolder(directory, 'postgres'), { settings: ['work_mem=64MB'] });
  const pool = postgresPool(Number(server.address.split(':')[1]), server.secret, 1);
  return [ours, [async sql => (await pool.query(sql)).rows, '-x-icu']];
}

export const sorting: Benchmark = {
  summary: 'Sorting --size names by locale, compared with PostgreSQL',
  defaults: { rounds: 7, 'warm-up': 2, size: 100_000 },
  async measure(directory, { rounds, size, 'warm-up': warmUp }) {
    const systems = await startSystems(directory);
    const table = [['locale', 'ours', 'PostgreSQL', 'ours : PostgreSQL']];
    for (const locale of Object.keys(SYLLABLES)) {
      for (const [query] of systems) {
        await query(`CREATE TABLE ${locale} (name TEXT)`);
        await query(insertNames(locale, size));
      }
      let expected: string | undefined;
      const times = await interleave(systems, warmUp + rounds, async ([query, suffix]) => {
        const startMs = performance.now();
        const rows = await query(`SELECT name FROM ${locale} ORDER BY name COLLATE "${locale}${suffix}"`);
        const ms = performance.now() - startMs;
        const order = JSON.stringify(rows);
        assert.ok(order === (expected ??= order), `the systems sort ${locale} differently`);
        return ms;
      });
      const [ours, theirs] = times.map(turns => turns.slice(warmUp));
      table.push([locale, medianCell(ours, ms => ms), medianCell(theirs, ms => ms), ratioCell(ours, theirs)]);
    }
    const caption = `Elapsed time in ms (lower is better) to sort and fetch ${number(size)} names, in ${rounds} rounds after ${warmUp} warm-up queries.`;
    return { tables: [[caption, table]] };
  },
};
