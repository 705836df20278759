/** The shell in an interactive terminal: `sql-typed.txt`. */

import assert from 'node:assert/strict';
import { Writable } from 'node:stream';
import { test } from 'node:test';
import { runCommand } from '../../src/cli/shell/commands.ts';
import { ShellOutput } from '../../src/cli/shell/io.ts';
import { ShellScript } from '../../src/cli/shell/script.ts';
import { Shell } from '../../src/cli/shell/shell.ts';
import { nodejsHost } from '../../src/base/host/index.ts';
import { freePort } from '../support/ports.ts';
import { serve } from '../support/cluster/serve.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { playTranscript } from '../support/cli/transcript.ts';

/** Records the output sent to the terminal. */
class Terminal extends Writable {
  readonly isTTY = true;
  readonly columns = 80;
  text = '';

  override _write(piece: Buffer, _encoding: string, done: () => void): void {
    this.text += piece.toString();
    done();
  }
}

test('the interactive shell produces the expected transcript for typed statements', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  await serve(t, { directory: temporaryDirectory(t), address });
  const terminal = new Terminal();
  const shell = new Shell({
    host: nodejsHost(),
    servers: [address],
    database: 'typed.db',
    output: new ShellOutput(terminal),
    notify: text => void (terminal.text += text),
    mode: 'box',
    headers: undefined,
    doubleQuotedStrings: false,
    foreignKeys: undefined,
    encoding: undefined,
    isInteractive: true,
    reportsChanges: true,
    command: runCommand,
  });
  t.after(() => shell.close());
  const script = new ShellScript(shell, undefined);
  await playTranscript('test/cli/sql-typed.txt', async lines => {
    terminal.text = '';
    for (const line of lines) {
      terminal.text += `${script.prompt}${line}\n`;
      await script.runLine(`${line.replaceAll('<esc>', '\x1b')}\n`);
    }
    return terminal.text.replaceAll('\x1b', '<esc>');
  });
  assert.ok(shell.hasQuit, 'the last line was "exit"');
});
