/** Returns a new seed. CI sets FRESH_SEED from the commit, so that a rerun on the same commit is reproducible. */
export function freshSeed(): number {
  return Number(process.env['FRESH_SEED'] ?? Date.now()) % 1_000_000_000;
}
