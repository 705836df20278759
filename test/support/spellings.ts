/** Unusual spellings of `PRAGMA foreign_keys = OFF` that SQLite accepts. Every guard must recognize them. */
export const KEYS_OFF: readonly string[] = [
  'PRAGMA "foreign_keys" = OFF',
  'pragma /* rebuild */ [main].`FOREIGN_KEYS` -- next line\n (0x0)',
  "PRAGMA 'foreign_keys' = nonsense",
];
