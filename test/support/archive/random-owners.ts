/** Random tables of owners and their descendants, in which new rows reuse keys and look exactly like deleted rows. */

import type { SeededRandom } from '../../../src/base/lib/random.ts';

const KEYS = ['INTEGER PRIMARY KEY', 'INTEGER PRIMARY KEY AUTOINCREMENT', 'INT PRIMARY KEY'];

interface OwnedTable {
  readonly name: string;
  /** The parent table of each foreign key, `p0` and up. */
  readonly parents: readonly string[];
}

/**
 * A row without a parent is an owner, and has a name that no other row ever has. All other rows have no name. The table
 * `birth`, which undo cannot relate to the others, numbers each inserted row, so a test can tell equal rows apart.
 */
export class RandomOwners {
  readonly tables: OwnedTable[] = [];
  readonly setup: string[] = ['CREATE TABLE birth (number INTEGER PRIMARY KEY, source, id)'];
  readonly #random: SeededRandom;
  /** For each row, the statement that inserted it. */
  readonly #history: ((name: string) => string)[] = [];
  #names = 0;

  constructor(random: SeededRandom) {
    this.#random = random;
    const usual = random.pick(KEYS);
    for (let count = 1 + random.below(3); count > 0; count--) {
      const name = `t${this.tables.length}`;
      const names = [...this.tables.map(table => table.name), name];
      const parents = Array.from({ length: 1 + random.below(2) }, () => random.pick(names));
      const key = random.below(4) === 0 ? random.pick(KEYS) : usual;
      const columns = parents.map((parent, i) => `p${i} REFERENCES ${parent} ON DELETE CASCADE`).join(', ');
      const options = key === KEYS[2] && random.below(2) === 0 ? 'WITHOUT ROWID' : '';
      this.tables.push({ name, parents });
      this.setup.push(
        `CREATE TABLE ${name} (id ${key}, name, ${columns}${random.pick(['', ', role DEFAULT 1'])}) ${options}`,
        `CREATE TRIGGER ${name}_birth AFTER INSERT ON ${name} BEGIN INSERT INTO birth VALUES (NULL, '${name}', new.id); END`,
      );
    }
    for (let rows = 8 + random.below(16); rows > 0; rows--) this.#history.push(this.#insert());
    this.setup.push(...this.#history.map(insert => insert(this.#name())));
  }

  /** Deletes the newest owners, and then repeats most of their history for new owners. */
  accidents(): string[] {
    const random = this.#random;
    const first = random.below(this.#history.length);
    const last = first + random.below(this.#history.length - first);
    const isBornSince = (table: string): string =>
      `id IN (SELECT id FROM birth WHERE source = '${table}' AND number > ${first})`;
    const { name: edited } = random.pick(this.tables);
    return [
      ...this.tables.map(({ name }) => `DELETE FROM ${name} WHERE ${isBornSince(name)}`),
      ...this.#history.slice(first, last + 1).map(insert => insert(this.#name())),
      `UPDATE ${edited} SET name = ${this.#name()} WHERE name NOT NULL AND id = ${1 + random.below(8)}`,
    ];
  }

  #name(): string {
    return `'owner ${this.#names++}'`;
  }

  /** Takes the key after the highest one, as SQLite does once an AUTOINCREMENT counter is lowered. Prefers new parents. */
  #insert(): (name: string) => string {
    const { name: table, parents } = this.#random.pick(this.tables);
    const isOwner = this.#random.below(5) === 0;
    const values = parents.map((parent, i) =>
      isOwner || (i > 0 && this.#random.below(2) === 0)
        ? `NULL AS p${i}`
        : `(SELECT id FROM ${parent} ORDER BY id DESC LIMIT 1 OFFSET ${this.#random.pick([0, 0, 0, 1])}) AS p${i}`,
    );
    const columns = parents.map((_parent, i) => `p${i}`).join(', ');
    const id = `(SELECT coalesce(max(id), 0) + 1 FROM ${table})`;
    return name =>
      `INSERT INTO ${table} (id, name, ${columns})
       SELECT ${id}, iif(coalesce(${columns}, NULL) IS NULL, ${name}, NULL), * FROM (SELECT ${values.join(', ')})`;
  }
}
