import { SeededRandom } from '../../../src/base/lib/random.ts';

/** The random choices that a generator of SQL needs. */
export class Dice extends SeededRandom {
  /** Returns the text with this probability, and otherwise an empty string. */
  maybe(probability: number, text: string): string {
    return this.chance(probability) ? text : '';
  }

  /** Returns between `min` and `max` items. */
  several<T>(min: number, max: number, make: (i: number) => T): T[] {
    return Array.from({ length: min + this.below(max - min + 1) }, (_, i) => make(i));
  }

  /** Calls one of the functions. */
  oneOf<T>(...makers: readonly (() => T)[]): T {
    return this.pick(makers)();
  }

  shuffled<T>(items: readonly T[]): T[] {
    const rest = [...items];
    return items.flatMap(() => rest.splice(this.below(rest.length), 1));
  }
}
