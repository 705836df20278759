/** Runs the test files in its arguments one after another. Each is a suite, so its hooks apply only to its own tests. */

import { after, describe, test } from 'node:test';
import { pathToFileURL } from 'node:url';

async function load(file: string): Promise<void> {
  try {
    await import(pathToFileURL(file).href);
  } catch (error) {
    void test(`load ${file}`, () => {
      throw error;
    });
  }
}

for (const file of process.argv.splice(2)) {
  await new Promise<void>(resolve => {
    void describe(file, async () => {
      await load(file);
      after(() => resolve());
    });
  });
}
