/** The code and the commands that docs/guides/frameworks.md has for each framework. */

import { blocksOf } from './readme.ts';

const BLOCKS = blocksOf('docs/guides/frameworks.md');

export interface Framework {
  /** Its project in test/interop/clients/framework-guide. */
  readonly fixture: string;
  /** The directory of `db.ts`. */
  readonly modules: string;
  readonly files: readonly string[];
  readonly build: string;
}

export const NEXT: Framework = {
  fixture: 'next',
  modules: 'lib',
  files: ['instrumentation.ts', 'next.config.ts'],
  build: 'next',
};
export const SVELTEKIT: Framework = {
  fixture: 'sveltekit',
  modules: 'src/lib/server',
  files: ['src/hooks.server.ts'],
  build: 'vite',
};
export const NUXT: Framework = {
  fixture: 'nuxt',
  modules: 'server/utils',
  files: ['server/plugins/database.ts'],
  build: 'nuxt',
};
export const NEST: Framework = { fixture: 'nest', modules: 'src', files: ['src/main.ts'], build: 'nest' };

const blockStartingWith = (start: string): string | undefined =>
  BLOCKS.find(({ text }) => text.startsWith(start))?.text;

/** Returns the files that a user copies, by their paths. */
export function copiedFiles({ modules, files }: Framework): Record<string, string> {
  const name = `${modules}/db.ts`;
  const flag = blockStartingWith(`// ${name}\n`)?.split('\n')[1];
  const module = blockStartingWith('// db.ts\n')!.replace(/^const development = .*/m, line => flag ?? line);
  return { [name]: module, ...Object.fromEntries(files.map(file => [file, blockStartingWith(`// ${file}\n`)!])) };
}

/** Returns the commands that build a release, and the one that runs it from its directory. */
export function releaseCommands({ build }: Framework): { build: string; start: string } {
  const commands = blockStartingWith(`npx ${build} build\n`)!.trim().split('\n');
  return { build: commands.slice(0, -1).join('\n'), start: commands.at(-1)!.replace(/^cd release && /, '') };
}
