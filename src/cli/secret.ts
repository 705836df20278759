/** `dqlite-node secret`: creates the secret of a cluster, and the file for its clients. */

import { fchmodSync, fstatSync } from 'node:fs';
import { fileText, clientFile, createSecret, ownClientFile, readSecret, type SecretKeys } from '../host/index.ts';
import { readArguments, UsageError } from './usage.ts';

const USAGE = `dqlite-node secret > cluster.secret
dqlite-node secret --client [--name NAME] cluster.secret > client.secret

The first prints a new secret: 256 random bits. Give the file to every node of the cluster (serve --secret-file). All
their connections are encrypted then, and nobody without the file can connect.

The second prints the file for clients: connect({ secret }), and --secret-file of the other commands. All clients with
that file share one key. With --name, the file is for one client, with a key of its own: then you can give that client
rights of its own ("dqlite-node cluster grant"). Until you limit them, clients can read and write all databases and
change the cluster, but they cannot pass themselves off as a node.

  --name NAME    a name for the client, such as reports
  --former FILE  an earlier file of this client: it keeps its key, and so its rights, when the secret is changed

A file that it is written to can be read by its owner only.

To change the secret without a stop, see "Change the secret" in docs/operations/security.md.`;

const OPTIONS = {
  client: { type: 'boolean' },
  name: { type: 'string' },
  former: { type: 'string' },
  help: { type: 'boolean', short: 'h' },
} as const;

const NAME = /^[\w.-]{1,60}$/;

export function secretCommand(args: string[]): Promise<number> {
  const { values, positionals } = readArguments(args, OPTIONS, USAGE);
  if (values.help === true) {
    console.log(USAGE);
  } else if (values.client === true) {
    if (positionals.length !== 1) throw new UsageError('--client needs the file with the secret of the cluster', USAGE);
    const keys = readFile(positionals[0]!);
    const { name, former } = values;
    if (name === undefined) {
      if (former !== undefined) throw new UsageError('--former needs --name', USAGE);
      print(clientFile(keys));
    } else {
      if (!NAME.test(name)) throw new UsageError('--name takes letters, digits, ".", "_" and "-", at most 60', USAGE);
      const { text, client } = ownClientFile(keys, name, former === undefined ? undefined : readFile(former));
      print(text);
      console.error(`${name} is ${client}`);
    }
  } else {
    if (values.name !== undefined || values.former !== undefined) {
      throw new UsageError('--name and --former belong to --client', USAGE);
    }
    if (positionals.length > 0) throw new UsageError(`"${positionals[0]}" is one word too many`, USAGE);
    print(createSecret());
  }
  return Promise.resolve(0);
}

const readFile = (file: string): SecretKeys => readSecret(fileText(file), file);

/**
 * Prints the secret. If the shell has redirected the output to a file, usually every user can read the file, so this
 * also changes its permissions.
 */
function print(secret: string): void {
  if (fstatSync(process.stdout.fd).isFile()) fchmodSync(process.stdout.fd, 0o600);
  process.stdout.write(secret);
}
