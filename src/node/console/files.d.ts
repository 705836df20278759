/** The console's files by name, compressed with gzip and encoded in base64. `scripts/console.ts` writes the module. */
export declare const FILES: ReadonlyMap<string, string>;
