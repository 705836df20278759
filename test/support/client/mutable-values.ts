/** Random parameters that the caller can change afterwards, with what SQLite must store for them. */

import type { SeededRandom } from '../../../src/base/lib/random.ts';

export interface MutableValue {
  readonly value: Uint8Array | Float32Array | Date | number | string;
  /** The result of `quote()` for the value at its creation. */
  readonly quoted: string;
  readonly change: () => void;
}

/** Its constructor does not take the length that `slice` would pass. */
class Identifier extends Uint8Array {
  constructor(hex: string) {
    super(Buffer.from(hex, 'hex'));
  }
}

function blob(bytes: Uint8Array, value: Uint8Array | Float32Array = bytes): MutableValue {
  const quoted = `X'${Buffer.from(bytes).toString('hex').toUpperCase()}'`;
  return { value, quoted, change: () => bytes.forEach((byte, i) => (bytes[i] = byte ^ 1)) };
}

/** `quoteDate` is the form in which the API under test stores a Date. It is undefined if the API takes none. */
export function randomValue(random: SeededRandom, quoteDate?: (date: Date) => string): MutableValue {
  const filled = (bytes: Uint8Array): Uint8Array => (random.fill(bytes), bytes);
  const length = 1 + random.below(random.pick([4, 100, 10_000]));
  const number = random.below(1000);
  const vector = Float32Array.of(number, 0.5);
  const date = new Date(1000 * random.below(2e9));
  return random.pick<() => MutableValue>([
    () => blob(filled(Buffer.alloc(length))),
    () => blob(filled(new Uint8Array(length + 8)).subarray(3, 3 + length)),
    () => blob(filled(new Uint8Array(new SharedArrayBuffer(length)))),
    () => blob(new Identifier('00ff')),
    () => blob(new Uint8Array(vector.buffer), vector),
    () => ({ value: number + 0.5, quoted: `${number}.5`, change: () => {} }),
    () => ({ value: `text ${number}`, quoted: `'text ${number}'`, change: () => {} }),
    ...(quoteDate ? [() => ({ value: date, quoted: quoteDate(date), change: () => void date.setTime(1) })] : []),
  ])();
}

/** Two values, in each form of container. `change` modifies the values and the containers. */
export class Arguments {
  readonly array: MutableValue['value'][];
  readonly named: { a: MutableValue['value']; b: MutableValue['value'] };
  readonly quoted: readonly string[];
  readonly #values: readonly MutableValue[];

  constructor(random: SeededRandom, quoteDate?: (date: Date) => string) {
    const [a, b] = [randomValue(random, quoteDate), randomValue(random, quoteDate)];
    this.#values = [a, b];
    this.array = [a.value, b.value];
    this.named = { a: a.value, b: b.value };
    this.quoted = [a.quoted, b.quoted];
  }

  change(): void {
    for (const { change } of this.#values) change();
    this.array.fill('changed');
    Object.assign(this.named, { a: 'changed', b: 'changed' });
  }
}
