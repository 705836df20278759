/** Random writes that move rows to other keys and tables. Each row has a tag that no write changes. */

import type { SeededRandom } from '../../../src/base/lib/random.ts';

const ROWS = 5;

export class RandomMoves {
  readonly setup: string;
  readonly #random: SeededRandom;
  #count = 0;

  constructor(random: SeededRandom) {
    this.#random = random;
    const key = random.pick(['INTEGER PRIMARY KEY', 'INT PRIMARY KEY', 'INT UNIQUE']);
    const suffix = key.endsWith('KEY') ? random.pick(['', 'WITHOUT ROWID']) : '';
    const ids = Array.from({ length: ROWS }, (_, i) => i + 1);
    this.setup = `CREATE TABLE t (id ${key}, tag, v, code ${random.pick(['', 'UNIQUE'])}) ${suffix};
      CREATE TABLE child (id REFERENCES t (id) ON UPDATE CASCADE ON DELETE CASCADE, n, tag, PRIMARY KEY (id, n));
      CREATE TABLE old (tag, v);
      INSERT INTO t VALUES ${ids.map(id => this.#row(id, id)).join(', ')};
      INSERT INTO child SELECT id, 1, 'of ' || tag FROM t WHERE id % 2 = ${random.below(2)} AND ${random.below(2)}`;
  }

  #row(id: number, code: number): string {
    return `(${id}, 'r${this.#count++}', ${this.#random.pick([0, id])}, ${code})`;
  }

  #id(): number {
    return this.#random.below(ROWS + 2);
  }

  move(): string {
    const random = this.#random;
    const also = random.pick(['', '', ', v = v + 1', ', v = 0', ', v = v - 1, code = code + 50']);
    // Negative keys avoid collisions halfway through a statement.
    const rekey = (to: string, where: string): string =>
      `UPDATE t SET id = -1000 - id WHERE ${where}; UPDATE t SET id = ${to.replaceAll('id', '(-1000 - id)')}${also} WHERE id < -500`;
    const [id, length] = [this.#id(), 2 + random.below(3)];
    return random.pick([
      () => rekey('id + 100', `id >= ${id - 2}`),
      () => rekey('id - 1', '1'),
      () => rekey('id + 1', `id >= ${id}`),
      () => rekey(`id % ${length} + 1`, `id BETWEEN 1 AND ${length}`),
      () => `UPDATE OR REPLACE t SET id = ${this.#id()}${also} WHERE id = ${id}`,
      () => `REPLACE INTO t SELECT id + 10, tag, v + 1, code FROM t WHERE id = ${id}; DELETE FROM t WHERE id = ${id}`,
      () => `INSERT INTO old SELECT tag, v FROM t WHERE id = ${id}; DELETE FROM t WHERE id = ${id}`,
      () => this.write(),
    ])();
  }

  write(): string {
    const id = this.#id();
    return this.#random.pick([
      `INSERT INTO t VALUES ${this.#row(id, 200 + this.#count)}`,
      `REPLACE INTO t VALUES ${this.#row(id, this.#id())}`,
      `UPDATE t SET v = v + 7 WHERE id IN (${id}, ${id + 101})`,
      `DELETE FROM t WHERE id IN (${id}, ${id + 101})`,
    ]);
  }
}
