/** A limit that all clients share, with a reserve for those that hold little (design rules, "Reserves"). */

/** The reserve has room for the full shares of this many identities. */
const RESERVED_SHARES = 32;

export class SharedLimit {
  readonly #limit: number;
  readonly #share: number;
  readonly #reserve: number;
  readonly #heldByUser = new Map<string, number>();

  /** `share` is how much an identity can hold although the limit is reached, in the unit of `limit`. */
  constructor(limit: number, share: number = 8) {
    this.#limit = limit;
    this.#share = Math.min(share, limit);
    this.#reserve = Math.min(RESERVED_SHARES * share, limit);
  }

  /** Returns whether `user` may take `amount` more, while all clients together use `used`. */
  admits(user: string, used: number, amount: number = 1): boolean {
    const excess = used + amount - this.#limit;
    return excess <= 0 || (excess <= this.#reserve && this.#heldBy(user) + amount <= this.#share);
  }

  take(user: string, amount: number = 1): void {
    const held = this.#heldBy(user) + amount;
    if (held === 0) this.#heldByUser.delete(user);
    else this.#heldByUser.set(user, held);
  }

  release(user: string, amount: number = 1): void {
    this.take(user, -amount);
  }

  #heldBy(user: string): number {
    return this.#heldByUser.get(user) ?? 0;
  }
}
