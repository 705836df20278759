/** `dqlite-node secret`: generates a cluster secret or client credentials. */

import { fchmodSync, fstatSync } from 'node:fs';
import {
  readCredentialFile,
  formatClientFile,
  createSecret,
  issueClientFile,
  parseSecretFile,
  type SecretKeys,
} from '../base/host/index.ts';
import { flag, text, optionsHelp, parseArguments } from './options.ts';
import { printErrorText } from './print.ts';
import { UsageError } from './usage.ts';

const OPTIONS = {
  client: flag`generate client credentials from the cluster secret`,
  name: text('NAME')`give this client its own key, so that it can have its own permissions ("dqlite-node cluster
    grant"). Without --name, all clients share one key`,
  former: text('FILE')`the client's previous credentials: keep its key and permissions after a secret rotation`,
};

export const USAGE: string = `dqlite-node secret > cluster.secret
dqlite-node secret --client [--name NAME] cluster.secret > client.secret

The first form generates a cluster secret of 256 random bits. Pass the file to every node (serve --secret-file). The
nodes then encrypt all connections and reject clients without credentials.

The second form generates client credentials, for connect({ secret }) and for --secret-file in other commands. Clients
cannot impersonate a node, but they have full access until you enforce permissions ("dqlite-node cluster permissions on").

${optionsHelp(OPTIONS)}

If the output is redirected to a file, the file is made readable by its owner only. To rotate the secret without
downtime, see docs/operations/security.md.`;

const CLIENT_NAME_PATTERN = /^[\w.-]{1,60}$/;

export async function run(args: string[]): Promise<number> {
  const { values, positionals } = parseArguments(args, OPTIONS);
  const { name, former } = values;
  if (values.client !== true) {
    if (name !== undefined || former !== undefined) throw new UsageError('--name and --former require --client');
    if (positionals.length > 0) throw new UsageError(`unexpected argument "${positionals[0]}"`);
    printSecret(createSecret());
    return 0;
  }
  if (positionals.length !== 1) throw new UsageError('--client requires the cluster secret file');
  const keys = readSecretKeys(positionals[0]!);
  if (name === undefined) {
    if (former !== undefined) throw new UsageError('--former requires --name');
    printSecret(formatClientFile(keys));
    return 0;
  }
  if (!CLIENT_NAME_PATTERN.test(name)) throw new UsageError('--name must be 1 to 60 letters, digits, ".", "_" or "-"');
  const { text, client } = issueClientFile(keys, name, former === undefined ? undefined : readSecretKeys(former));
  printSecret(text);
  printErrorText(`${name} is ${client}`);
  return 0;
}

const readSecretKeys = (file: string): SecretKeys => parseSecretFile(readCredentialFile(file), file);

/** Prints the secret. If stdout is a file, first makes the file readable only by its owner. */
function printSecret(secret: string): void {
  if (fstatSync(process.stdout.fd).isFile()) fchmodSync(process.stdout.fd, 0o600);
  process.stdout.write(secret);
}
