/** Warnings that contain names from a database. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CommandLine } from '../support/cli/command-line.ts';
import { workspace } from '../support/client/migrations.ts';

const { address, directory } = workspace();

test('migrate and the shell warn of a search function in a view, and escape its name', async t => {
  const commandLine = new CommandLine(t);
  const sql = 'CREATE VIEW "v\u001B[2J\u009B" AS SELECT casefold(1);';
  for (const args of [
    ['migrate', '-s', address(), 'migrated', directory({ '1_view.sql': sql })],
    ['sql', '-s', address(), 'typed', sql],
  ]) {
    const { code, stderr } = await commandLine.run(args);
    assert.equal(code, 0, stderr);
    assert.ok(stderr.includes(String.raw`the view "v^[[2J\u009b" uses the function casefold`), stderr);
  }
});
